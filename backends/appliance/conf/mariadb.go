package conf

import "strings"

// A Directive is a line of a server's configuration file. Only those that Keel reads are
// kept, so none is a password. Names are in lower case.
type Directive struct {
	Line  int
	Group string // MariaDB option group
	Name  string
	Args  []string
}

// Include directives, normalized across all formats.
const (
	Include         = "include"
	IncludeIfExists = "include_if_exists"
	IncludeDir      = "include_dir"
)

// ParseMariaDB parses an option file of MariaDB, like my_print_defaults(1). Names have "_"
// for "-". An option without a value has no Args. An error means that the server rejects
// to start.
func ParseMariaDB(text string) ([]Directive, error) {
	var found []Directive
	lines := stripped(text, func(line string) string {
		if line != "" && strings.ContainsRune("#;", rune(line[0])) {
			return ""
		}
		return line
	})
	group := ""
	for number, line := range lines {
		switch {
		case line == "":
		case line[0] == '!':
			keyword, path, _ := strings.Cut(strings.Trim(line[1:], Whitespace), " ")
			d := Directive{Line: number, Name: IncludeIfExists, Args: []string{strings.Trim(path, Whitespace)}}
			if keyword == "includedir" {
				d.Name = IncludeDir
			}
			if path != "" && strings.HasPrefix(keyword, "include") { // others are ignored
				found = append(found, d)
			}
		case line[0] == '[':
			end := strings.IndexByte(line, ']')
			if end < 0 {
				return nil, syntaxError(number, "a group without ]")
			}
			group = strings.TrimRight(line[1:end], Whitespace)
		case group == "":
			return nil, syntaxError(number, "an option before the first [group]")
		default:
			key, value, assigned := strings.Cut(uncommented(line), "=")
			d := Directive{Line: number, Group: group, Name: optionName(key)}
			if assigned {
				d.Args = []string{unquoteOption(strings.Trim(value, Whitespace))}
			}
			if d.Name == "bind_address" || d.Name == "skip_networking" {
				found = append(found, d)
			}
		}
	}
	return found, nil
}

func optionName(key string) string {
	key = strings.ReplaceAll(strings.ToLower(strings.Trim(key, Whitespace)), "-", "_")
	return strings.TrimPrefix(strings.TrimPrefix(key, "loose_"), "enable_")
}

// uncommented cuts a comment that begins in the middle of a line, outside of quotes.
func uncommented(line string) string {
	quote := byte(0)
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case c == '\\' && quote != 0:
			i++
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case c == '"' || c == '\'':
			quote = c
		case c == '#':
			return line[:i]
		}
	}
	return line
}

// unquoteOption removes quotes around a whole value and replaces escape sequences.
func unquoteOption(value string) string {
	if n := len(value); n > 1 && (value[0] == '"' || value[0] == '\'') && value[n-1] == value[0] {
		value = value[1 : n-1]
	}
	return strings.NewReplacer(`\\`, `\`, `\n`, "\n", `\t`, "\t", `\r`, "\r", `\b`, "\b", `\s`, " ", `\"`, `"`, `\'`, `'`).Replace(value)
}
