package conf

import (
	"iter"
	"strings"
)

// A setting is one line of an INI-style file, usually "key = value", together with the section that contains the line.
// For a section header, key and value are empty. For a line without "=", key holds the whole line.
type setting struct {
	line     int
	section  string
	key      string
	value    string
	assigned bool // the line contains "="
}

// sections yields a setting for each non-empty line, including section headers. The caller must already have removed
// the comments, because their syntax differs between formats.
func sections(lines iter.Seq2[int, string]) iter.Seq[setting] {
	return func(yield func(setting) bool) {
		section := ""
		for number, line := range lines {
			if line == "" {
				continue
			}

			s := setting{line: number}

			if name, isHeader := strings.CutPrefix(line, "["); isHeader {
				name, _, closed := strings.Cut(name, "]")
				section = strings.Trim(name, Whitespace)
				if !closed {
					section = ""
				}
			} else {
				key, value, assigned := strings.Cut(line, "=")
				s.key = strings.Trim(key, Whitespace)
				s.value = strings.Trim(value, Whitespace)
				s.assigned = assigned
			}

			s.section = section
			if !yield(s) {
				return
			}
		}
	}
}

// stripped yields the numbered, trimmed lines of text without comments. The callback receives a line, and returns the
// line without its comment.
func stripped(text string, remove func(line string) string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for number, line := range trimmedLines(text) {
			if !yield(number, strings.Trim(remove(line), Whitespace)) {
				return
			}
		}
	}
}
