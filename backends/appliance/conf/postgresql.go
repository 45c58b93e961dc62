package conf

import (
	"regexp"
	"slices"
	"strings"
)

// postgresValue is the value in a line of postgresql.conf, quoted, a word or a number,
// and what may follow it.
var postgresValue = regexp.MustCompile(`^('(?:[^'\\]|\\.|'')*'|[A-Za-z_][\w.:/-]*|[-+]?(?:0x[0-9a-fA-F]+|[0-9]+)[A-Za-z]*|[-+]?[0-9]*\.[0-9]*(?:[eE][-+]?[0-9]+)?)[ \t\r]*(?:#.*)?$`)

// qualifiedName is a word with a dot, which needs quotes as a value.
var qualifiedName = regexp.MustCompile(`^[A-Za-z_]\w*\.[A-Za-z_]\w*$`)

// ParsePostgreSQL parses a postgresql.conf. primary_conninfo has the host and the port as
// Args, and nothing else of it is kept. An error means that the server rejects the file.
func ParsePostgreSQL(text string) ([]Directive, error) {
	var found []Directive
	for number, line := range trimmedLines(text) {
		if line == "" || line[0] == '#' {
			continue
		}
		end := strings.IndexFunc(line, func(r rune) bool { return strings.ContainsRune("='# \t\r", r) })
		if end <= 0 {
			return nil, syntaxError(number, "not a setting of postgresql.conf")
		}
		name := strings.ToLower(line[:end])
		rest := strings.TrimLeft(strings.TrimPrefix(strings.TrimLeft(line[end:], Whitespace), "="), Whitespace)
		match := postgresValue.FindStringSubmatch(rest)
		if match == nil || qualifiedName.MatchString(match[1]) {
			return nil, syntaxError(number, "not a setting of postgresql.conf")
		}
		value := unquotePostgres(match[1])
		d := Directive{Line: number, Name: name, Args: []string{value}}
		switch {
		case name == "primary_conninfo":
			host, port, err := ParseConninfo(value)
			if err != nil {
				return nil, syntaxError(number, "not a connection string of libpq")
			}
			d.Args = []string{host, port}
		case !slices.Contains([]string{Include, IncludeIfExists, IncludeDir, "listen_addresses", "port", "hba_file", "data_directory"}, name):
			continue
		}
		found = append(found, d)
	}
	return found, nil
}

func unquotePostgres(value string) string {
	if value[0] != '\'' {
		return value
	}
	value = value[1 : len(value)-1]
	var b strings.Builder
	for i := 0; i < len(value); i++ {
		if (value[i] == '\\' || value[i] == '\'') && i+1 < len(value) {
			if i++; value[i-1] == '\\' {
				if at := strings.IndexByte("bfnrt", value[i]); at >= 0 {
					b.WriteByte("\b\f\n\r\t"[at])
					continue
				}
			}
		}
		b.WriteByte(value[i])
	}
	return b.String()
}
