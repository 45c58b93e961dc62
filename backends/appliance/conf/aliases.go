package conf

import "strings"

// ParseAliases parses aliases(5) of Postfix, and returns the recipients of each name, in
// lower case. If a name is there twice, the first one wins. Recipients are as written
// but for quotes: an address, a local name, "|command", "/file" or ":include:/file".
func ParseAliases(text string) map[string][]string {
	all := map[string][]string{}
	logical := ""
	end := func() {
		names := splitQuoted(logical, ':', 2)
		if name := strings.ToLower(names[0]); len(names) == 2 && name != "" && all[name] == nil {
			all[name] = splitQuoted(names[1], ',', -1)
		}
		logical = ""
	}
	for line := range strings.Lines(text) {
		trimmed := strings.Trim(line, Whitespace)
		if trimmed == "" || trimmed[0] == '#' {
			continue
		}
		if !strings.ContainsRune(Whitespace, rune(line[0])) {
			end()
		}
		logical += " " + trimmed
	}
	end()
	return all
}

// splitQuoted splits a string at a separator outside of quotes and comments in
// parentheses, into at most n parts, and removes the quotes. Empty parts of a list are
// left out.
func splitQuoted(text string, at byte, n int) []string {
	var parts []string
	var part strings.Builder
	quoted, comment := false, 0
	end := func() {
		if word := strings.Trim(part.String(), Whitespace); word != "" || n > 0 {
			parts = append(parts, word)
		}
		part.Reset()
	}
	for i := 0; i < len(text); i++ {
		c := text[i]
		switch {
		case c == '\\' && i+1 < len(text) && quoted:
			i++
			part.WriteByte(text[i])
		case c == '"' && comment == 0:
			quoted = !quoted
		case quoted:
			part.WriteByte(c)
		case c == '(':
			comment++
		case c == ')' && comment > 0:
			comment--
		case comment > 0:
		case c == at:
			end()
			if len(parts) == n-1 {
				return append(parts, text[i+1:])
			}
		default:
			part.WriteByte(c)
		}
	}
	end()
	return parts
}
