package document

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Quote quotes a value for a message. It truncates a value that is longer than 128 bytes.
func Quote(s string) string {
	const limit = 128
	if len(s) > limit {
		return fmt.Sprintf("%q…", s[:limit])
	}

	return fmt.Sprintf("%q", s)
}

// Cut truncates s to at most limit bytes without splitting a character. A truncated result ends in "…".
func Cut(s string, limit int) string {
	const mark = "…"

	if len(s) <= limit {
		return s
	}

	end := limit - len(mark)
	for end > 0 && !utf8.RuneStart(s[end]) {
		end--
	}

	return s[:end] + mark
}

// Printable makes s safe to print in a terminal: it escapes characters that are not
// printable, such as line breaks and escape sequences, as in a Go string.
func Printable(s string) string {
	safe := func(r rune) bool { return unicode.IsPrint(r) && r != utf8.RuneError }
	if strings.IndexFunc(s, func(r rune) bool { return !safe(r) }) < 0 {
		return s
	}

	var b strings.Builder
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		if safe(r) || (r == utf8.RuneError && size > 1) {
			b.WriteString(s[:size])
		} else {
			quoted := fmt.Sprintf("%q", s[:size])
			b.WriteString(strings.Trim(quoted, `"`))
		}

		s = s[size:]
	}

	return b.String()
}
