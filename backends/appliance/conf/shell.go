package conf

import (
	"slices"
	"strings"
)

// Assignments returns the values of some variables in a file that a shell or pam_env(8)
// reads, such as /etc/default/locale. The last value wins. Others are not kept, since
// they may be passwords. A value that a shell must expand is left out.
func Assignments(text string, names ...string) map[string]string {
	values := map[string]string{}
	for _, line := range Lines(text) {
		assignment := strings.TrimLeft(strings.TrimPrefix(line, "export "), Whitespace)
		name, rest, ok := strings.Cut(assignment, "=")
		if !ok || !slices.Contains(names, name) {
			continue
		}

		delete(values, name)

		if value, ok := shellWord(rest); ok {
			values[name] = value
		}
	}

	return values
}

// shellWord reads the word at the start of a string, with the quotes of sh(1).
func shellWord(text string) (word string, ok bool) {
	var b strings.Builder
	quote := byte(0)
	for i := 0; i < len(text); i++ {
		c := text[i]
		switch {
		case quote == 0 && strings.ContainsRune(Whitespace+";", rune(c)):
			return b.String(), true
		case quote != '\'' && (c == '$' || c == '`'):
			return "", false
		case quote == 0 && (c == '"' || c == '\''):
			quote = c
		case quote != 0 && c == quote:
			quote = 0
		case c == '\\' && i+1 < len(text) && isEscapable(text[i+1], quote):
			i++
			b.WriteByte(text[i])
		default:
			b.WriteByte(c)
		}
	}

	return b.String(), quote == 0
}

// isEscapable reports whether a backslash escapes c inside the given quote, which is 0 outside quotes.
func isEscapable(c, quote byte) bool {
	switch quote {
	case 0:
		return true
	case '"':
		return strings.IndexByte("\"\\$`", c) >= 0
	default:
		return false
	}
}
