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
		if trimmed == "" || trimmed[0] == '#' {
			continue
		}

		indented := line[0] != trimmed[0]
		switch {
		case !indented:
			entries = append(entries, entry{text: line, first: number, last: number})
		case len(entries) > 0: // postalias skips a leading continuation line
			continued := &entries[len(entries)-1]
			continued.text += line
			continued.last = number
		}
	}

	all := map[string]Alias{}
	for _, e := range entries {
		name, recipients := splitAlias(e.text)
		if _, seen := all[name]; seen {
			continue
		}

		a := Alias{First: e.first, Last: e.last, Recipients: splitRecipients(recipients)}
		if a.Recipients == nil {
			a.Err = syntaxError(e.first, "expected NAME: RECIPIENT, ...")
		}

		all[name] = a
	}

	return all
}

// splitAlias returns the lower-case name of an entry and its list of recipients, which is empty
// if the entry is not understood.
func splitAlias(entry string) (name, recipients string) {
	if match := aliasName.FindStringSubmatch(entry); match != nil {
		return strings.ToLower(match[1] + match[2]), match[3]
	}

	// Postfix may still read it as a name, without quotes, escapes and comments.
	name, _, _ = strings.Cut(aliasDecoration.ReplaceAllString(entry, ""), ":")
	return strings.ToLower(name), ""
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
