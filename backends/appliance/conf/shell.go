package conf

import (
	"slices"
	"strings"
)

// Assignments returns the values of the named variables in a file that a shell or pam_env(8) reads, such as
// /etc/default/locale. Other variables are discarded, because they may be passwords.
//
// If a variable is assigned more than once, the last assignment wins. The variable is omitted if that assignment needs
// expansion by a shell, as in LANG=$OTHER.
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

// shellWord returns the word at the start of text, after removing quotes and backslashes as sh(1) does. It returns
// false if a quote is not closed, or if the word contains an expansion with "$" or a backquote.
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

// isEscapable reports whether a backslash escapes the character c in a shell word. The quote argument is the enclosing
// quotation mark, or 0 outside quotes.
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
