package conf

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A MonitService is a service entry of Monit with its tests. Commands and alerts are not
// kept, since they may hold passwords.
type MonitService struct {
	Type   string // filesystem, system, network …
	Name   string
	Target string // path or interface
	Tests  []MonitTest
}

// A MonitTest is an "if" of a service, such as "if space usage > 80% for 5 cycles".
type MonitTest struct {
	What    string // "space usage >", "failed link"
	Limit   float64
	Unit    string // "%", "b/s"
	Cycles  int    // consecutive failures before the action
	Minutes int    // of a comment "# for_minutes: 5" before the test, else 0
}

// monitToken is a comment, a quoted string, an operator or a word of a control file.
var monitToken = regexp.MustCompile(`#[^\n]*|"[^"]*"|'[^']*'|[<>=!]+|[^\s"'<>=!#]+`)

var monitNumber = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?)(.*)$`)

// ParseMonit parses a control file of monit(1). Settings are "daemon", with the seconds of
// a cycle, and Include, in file order.
func ParseMonit(text string) (services []MonitService, settings []Directive) {
	p := monitParser{tokens: monitToken.FindAllString(text, -1)}
	for minutes := 0; len(p.tokens) > 0; {
		switch word := p.next(); word {
		case "check":
			services = append(services, MonitService{Type: p.next(), Name: p.text()})
		case "path", "interface":
			if n := len(services); n > 0 && services[n-1].Target == "" {
				services[n-1].Target = p.text()
			}
		case "else": // "else if succeeded then …"
			p.next()
		case "if":
			if n := len(services); n > 0 {
				services[n-1].Tests = append(services[n-1].Tests, p.test(minutes))
			}
			minutes = 0
		case "set":
			if p.next() == "daemon" {
				settings = append(settings, Directive{Name: "daemon", Args: []string{p.text()}})
			}
		case Include:
			settings = append(settings, Directive{Name: Include, Args: []string{p.text()}})
		default:
			if rest, ok := strings.CutPrefix(word, forMinutes); ok {
				minutes, _ = number(strings.Trim(rest, Whitespace), 1<<20)
			}
		}
	}
	return services, settings
}

type monitParser struct{ tokens []string }

// forMinutes begins a comment that Keel reads; all others are skipped.
const forMinutes = "# for_minutes:"

// next returns the next token in lower case, without comments and the words that Monit
// ignores. At the end it returns "".
func (p *monitParser) next() string {
	for len(p.tokens) > 0 {
		word := strings.ToLower(p.tokens[0])
		p.tokens = p.tokens[1:]
		if word[0] == '#' && !strings.HasPrefix(word, forMinutes) {
			continue
		}
		if !slices.Contains([]string{"and", "with", "within", "has", "using", "use", "on", "only", "of"}, word) {
			return word
		}
	}
	return ""
}

// text returns the next token as written, without quotes.
func (p *monitParser) text() string {
	rest := p.tokens
	if p.next() == "" {
		return ""
	}
	return strings.Trim(rest[len(rest)-len(p.tokens)-1], `"'`)
}

// test reads what is between "if" and "then".
func (p *monitParser) test(minutes int) MonitTest {
	t := MonitTest{Cycles: 1, Minutes: minutes}
	var what []string
	limited := false
	for word := p.next(); word != "" && word != "then"; word = p.next() {
		match := monitNumber.FindStringSubmatch(word)
		switch {
		case match != nil && len(p.tokens) > 0 && strings.HasPrefix(strings.ToLower(p.tokens[0]), "cycle"):
			t.Cycles, _ = number(match[1], 64)
			p.next()
		case match != nil && !limited && len(what) > 0 && strings.ContainsAny(what[len(what)-1], "<>="):
			t.Limit, _ = strconv.ParseFloat(match[1], 64)
			t.Unit, limited = match[2], true
		case limited && t.Unit == "" && word != "for":
			t.Unit = word
		case word != "for" && word[0] != '#':
			what = append(what, word)
		}
	}
	t.What = strings.Join(what, " ")
	return t
}
