package conf

import (
	"strings"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// An Alias is one entry of aliases(5).
type Alias struct {
	// Recipients are addresses, local names, "|command", "/file" or ":include:/file".
	Recipients []string
	// First and Last are the numbers of the entry's first and last line, counted from 1.
	First int
	Last  int
	// Err is set if the entry is not a name followed by a plain list of recipients. Keel then cannot tell how Postfix
	// reads the entry.
	Err error
}

var (
	aliasDecoration = regexp.MustCompile(`\([^)]*\)|["\\\s]`)
	aliasName       = regexp.MustCompile(`^(?:([\w.+-]+)|"([^"\\]+)")[ \t]*:(.*)$`)
	aliasRecipient  = regexp.MustCompile(`^[ \t,]*(?:"([^"\\]+)"|((?::include:)?[\w+=%|/-]+(?:[.@][\w+=%/-]+)*))[ \t]*(?:\([^()\\]*\)[ \t]*)?(?:,|$)`)
)

// ParseAliases returns the entries of a Postfix aliases(5) file, keyed by lower-case name. If a name has several
// entries, the first one wins.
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
		case len(entries) > 0: // postalias ignores an indented line that has no entry to continue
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

// splitAlias splits an entry into the lower-case name and the unparsed list of recipients. The list is empty if the
// name is not in a form that Keel understands.
func splitAlias(entry string) (name, recipients string) {
	if match := aliasName.FindStringSubmatch(entry); match != nil {
		return strings.ToLower(match[1] + match[2]), match[3]
	}

	// Postfix may still accept the entry. Guess the name by removing quotes, backslashes, white space and comments, so
	// that the caller reports an error for this alias instead of treating the alias as absent.
	name, _, _ = strings.Cut(aliasDecoration.ReplaceAllString(entry, ""), ":")
	return strings.ToLower(name), ""
}

// splitRecipients splits a comma-separated list of recipients. It returns nil if the list is empty or any part of the
// list cannot be parsed.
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
