package conf

import (
	"regexp"
	"strings"
)

// An Alias is one entry of aliases(5).
type Alias struct {
	// Recipients are addresses, local names, "|command", "/file" or ":include:/file".
	Recipients []string
	// First and Last are the entry's line numbers.
	First int
	Last  int
	// Err is set if the recipients are not a plain list, so Postfix may read them differently.
	Err error
}

var (
	aliasDecoration = regexp.MustCompile(`\([^)]*\)|["\\\s]`)
	aliasName       = regexp.MustCompile(`^(?:([\w.+-]+)|"([^"\\]+)")[ \t]*:(.*)$`)
	aliasRecipient  = regexp.MustCompile(`^[ \t,]*(?:"([^"\\]+)"|((?::include:)?[\w+=%|/-]+(?:[.@][\w+=%/-]+)*))[ \t]*(?:\([^()\\]*\)[ \t]*)?(?:,|$)`)
)

// ParseAliases returns the entries of a Postfix aliases(5) file by lower-case name. The
// first entry for a name wins.
func ParseAliases(text string) map[string]Alias {
	type entry struct {
		text  string
		first int
		last  int
	}

	var entries []entry
	for number, line := range rawLines(text) {
		trimmed := strings.Trim(line, Whitespace)
		switch {
		case trimmed == "" || trimmed[0] == '#':
		case line[0] == trimmed[0]:
			entries = append(entries, entry{line, number, number})
		case len(entries) == 0: // postalias skips a leading continuation line
		default:
			e := &entries[len(entries)-1]
			e.text = e.text + line
			e.last = number
		}
	}

	all := map[string]Alias{}
	for _, e := range entries {
		m := aliasName.FindStringSubmatch(e.text)
		if m == nil {
			// Postfix may still read it as a name, without quotes, escapes and comments.
			before, _, _ := strings.Cut(aliasDecoration.ReplaceAllString(e.text, ""), ":")
			m = []string{"", before, "", ""}
		}

		name := strings.ToLower(m[1] + m[2])
		if _, seen := all[name]; seen {
			continue
		}

		a := Alias{First: e.first, Last: e.last, Recipients: splitRecipients(m[3])}
		if a.Recipients == nil {
			a.Err = syntaxError(e.first, "expected NAME: RECIPIENT, ...")
		}

		all[name] = a
	}

	return all
}

// splitRecipients returns nil unless it understands the whole list.
func splitRecipients(list string) (recipients []string) {
	for strings.Trim(list, " \t,") != "" {
		m := aliasRecipient.FindStringSubmatch(list)
		if m == nil {
			return nil
		}

		recipients = append(recipients, m[1]+m[2])
		list = list[len(m[0]):]
	}

	return recipients
}
