package conf

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// A MonitService is one "check" entry of Monit's configuration, with its tests.
type MonitService struct {
	Type   string // filesystem, system or network
	Name   string
	Target string // the path of the file system, or the name of the network interface
	Tests  []MonitTest
}

// A MonitTest is a condition such as "if space usage > 80% for 5 cycles".
type MonitTest struct {
	Resource string  // space, inode, memory, swap, cpu, loadavg, upload, download or link
	Operator string  // normalized: >, >=, <, <=, = or !=
	Limit    float64 // percent, load per core, or bytes per second
	Cycles   int     // the number of consecutive failed cycles that trigger the action
	Minutes  int     // the value of a preceding comment such as "# for_minutes: 5", or 0

	// OnFailure and OnRecovery are the commands that the test runs, or "" for none. Never print the commands, because
	// they may contain passwords.
	OnFailure  string
	OnRecovery string
}

// monitToken matches a comment, a quoted string, an operator, a word, or a stray character.
var monitToken = regexp.MustCompile(`#[^\n]*|"[^"\n]*"|'[^'\n]*'|[<>=!]+|[^ \t\r\n"'<>=!#%]+|[^ \t\r\n]`)

// ParseMonitSettings extracts the directives "set daemon" (the poll interval), "set httpd" and "include" from a Monit
// control file. The results are named "daemon", "httpd" and Include, and each has only its first argument. The file
// need not have been written by Keel, and is not validated.
func ParseMonitSettings(text string) (settings []Directive) {
	tokens := slices.DeleteFunc(monitToken.FindAllString(text, -1), func(s string) bool {
		return s[0] == '#'
	})

	for i := 0; i+1 < len(tokens); i++ {
		name := strings.ToLower(tokens[i])
		followsSet := i > 0 && strings.EqualFold(tokens[i-1], "set")

		isSetting := followsSet && (name == "daemon" || name == "httpd")
		if name == Include || isSetting {
			settings = append(settings, Directive{Name: name, Args: []string{strings.Trim(tokens[i+1], `"'`)}})
		}
	}

	return settings
}

// These patterns match the statements that ParseMonitChecks accepts. They are applied to monitParser.text, in which
// each token is followed by exactly one space.
const (
	monitOperator = `(>=|<=|==|!=|[<>=]|gt|ge|lt|le|eq|ne|greater|less)(?: than)?`
	monitAction   = `then (?:alert|exec "(/[\w./-]+(?: [^"'\\]*)?)"(?: repeat every [1-9][0-9]* cycles?)?) `
)

var (
	monitHTTPD = regexp.MustCompile(`(?i)^set httpd unixsocket /[\w./]+ uid root gid root permission 0600 allow localhost `)
	monitCheck = regexp.MustCompile(`(?i)^check (?:(system) (\w+)|(filesystem) (\w+) (?:with )?path (/[\w.+~/-]*|"/[^"]*")|(network) (\w+) (?:with )?interface ([a-z][\w.-]*|"[\w.-]+")) `)
	monitIf    = regexp.MustCompile(`(?i)^if (?:failed (link)|(space|inode|memory|swap|cpu) (?:usage )?` +
		monitOperator + ` ([0-9]+(?:\.[0-9]+)?) %|(loadavg) \(1min\) per core ` + monitOperator +
		` ([0-9]+(?:\.[0-9]+)?)|(upload|download) ` + monitOperator + ` ([0-9]+) ([km]?)b/s) `)
	monitThen = regexp.MustCompile(`(?i)^` + monitAction)
	monitFor  = regexp.MustCompile(`(?i)^(?:for )?([0-9]+) cycles? `)
	monitElse = regexp.MustCompile(`(?i)^else if succeeded ` + monitAction)
)

// ParseMonitChecks parses the resource checks that Keel writes for Monit. It also accepts equivalent forms, such as
// different line breaks or "gt" for ">". Any other statement is an error, because the statement could change the
// meaning of the checks or make Monit reject the file.
func ParseMonitChecks(text string) (services []MonitService, err error) {
	p := newMonitParser(text)
	p.accept(monitHTTPD)

	for p.offset < len(p.text) {
		line := p.lines[p.offset]
		if groups := p.accept(monitCheck); groups != nil {
			s := MonitService{Type: strings.ToLower(groups[0]), Name: groups[1]}
			if len(groups) > 2 {
				s.Target = strings.Trim(groups[2], `"`)
			}

			sameName := func(other MonitService) bool { return strings.EqualFold(other.Name, s.Name) }
			if slices.ContainsFunc(services, sameName) {
				return nil, syntaxError(line, "duplicate service name")
			}

			services = append(services, s)
			continue
		}

		test, ok := p.test()

		last := len(services) - 1
		if !ok || last < 0 || services[last].Type != test.serviceType() {
			return nil, syntaxError(line, "invalid or unsupported statement")
		}

		services[last].Tests = append(services[last].Tests, test)
	}

	return services, nil
}

func (t MonitTest) serviceType() string {
	switch t.Resource {
	case "space", "inode":
		return "filesystem"
	case "link", "upload", "download":
		return "network"
	}

	return "system"
}

type monitParser struct {
	text   string // the tokens, each followed by a space
	offset int
	// lines and minutes are keyed by the offset of a token in text. lines holds the token's line number, and minutes
	// holds the value of the for_minutes comment that precedes the token.
	lines   map[int]int
	minutes map[int]int
}

func newMonitParser(text string) *monitParser {
	p := &monitParser{lines: map[int]int{}, minutes: map[int]int{}}
	var b strings.Builder
	for n, line := range rawLines(text) {
		for _, token := range monitToken.FindAllString(line, -1) {
			value, ok := strings.CutPrefix(token, "# for_minutes:")
			if ok {
				p.minutes[b.Len()], _ = number(strings.Trim(value, Whitespace), 1<<20)
			} else if token[0] != '#' {
				p.lines[b.Len()] = n
				b.WriteString(token + " ")
			}
		}
	}

	p.text = b.String()
	return p
}

// accept tries to match a regular expression at the parser's current offset. On a match, it advances the offset and
// returns the non-empty capture groups. Otherwise it returns nil.
func (p *monitParser) accept(statement *regexp.Regexp) []string {
	m := statement.FindStringSubmatch(p.text[p.offset:])
	if m == nil {
		return nil
	}

	p.offset += len(m[0])
	return slices.DeleteFunc(m[1:], func(s string) bool { return s == "" })
}

func (p *monitParser) test() (t MonitTest, ok bool) {
	t = MonitTest{Cycles: 1, Minutes: p.minutes[p.offset]}
	condition := p.accept(monitIf)
	cycles := p.accept(monitFor)

	action := p.accept(monitThen)
	if condition == nil || action == nil {
		return t, false
	}

	t.OnFailure = cmp.Or(action...)
	t.OnRecovery = cmp.Or(p.accept(monitElse)...)
	t.Resource = strings.ToLower(condition[0])

	if len(condition) > 2 {
		t.Operator = normalizeOperator(condition[1])
		t.Limit, _ = strconv.ParseFloat(condition[2], 64)
	}

	if len(condition) > 3 {
		unitBytes := map[string]float64{"k": 1 << 10, "m": 1 << 20}
		t.Limit *= unitBytes[strings.ToLower(condition[3])]
	}

	if cycles == nil {
		return t, true
	}

	t.Cycles, ok = number(cycles[0], 64)
	return t, ok && t.Cycles > 0
}

// normalizeOperator returns the symbol for a comparison operator, such as ">" for "gt" or "greater".
func normalizeOperator(operator string) string {
	symbols := map[string]string{
		"gt":      ">",
		"greater": ">",
		"ge":      ">=",
		"lt":      "<",
		"less":    "<",
		"le":      "<=",
		"eq":      "=",
		"==":      "=",
		"ne":      "!=",
	}

	return cmp.Or(symbols[strings.ToLower(operator)], operator)
}
