package accounts

import (
	"strings"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// doasRule matches a rule of doas.conf(5), with its action, options, identity, target and command.
var doasRule = regexp.MustCompile(`^(permit|deny)\s+((?:(?:nopass|nolog|persist|keepenv|setenv\s*\{[^}]*\})\s+)*)` +
	`(\S+)(?:\s+as\s+(\S+))?(\s+cmd\s.+)?$`)

// LoadDoas reads a doas.conf(5), and converts its rules to the equivalent rules of sudo. If the file has a syntax
// error, the result allows nothing, as doas does.
func LoadDoas(files Files, file string) (Sudoers, error) {
	text, err := files.Read(file, maxAccounts)
	if err != nil && !host.IsMissing(err) {
		return Sudoers{}, err
	}

	s := Sudoers{authenticating: true}

	for line := range strings.Lines(strings.ReplaceAll(string(text), "\\\n", " ")) {
		words, _, _ := strings.Cut(line, "#")
		words = strings.TrimSpace(words)

		switch rule := doasRule.FindStringSubmatch(words); {
		case words == "":
		case rule == nil, !strings.HasSuffix(line, "\n"):
			return Sudoers{}, nil
		case rule[5] == "" && (rule[4] == "" || rule[4] == "root"):
			s.rules = append(s.rules, sudoRule{
				who:        []string{strings.Replace(rule[3], ":", "%", 1)},
				hosts:      []string{"ALL"},
				noPassword: strings.Contains(rule[2], "nopass"),
				denies:     rule[1] == "deny",
			})
		}
	}

	return s, nil
}
