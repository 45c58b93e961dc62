package conf

import (
	"iter"
	"strings"
)

// A setting is a line "key = value" below a [section]. A line that begins a section has
// only its name; a line without "=" has only a key.
type setting struct {
	line     int
	section  string
	key      string
	value    string
	assigned bool // the line has a "="
}

// sections yields the settings of a string, whose lines were read with the comments of
// its format already removed.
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

// stripped yields lines without the comments that remove cuts off.
func stripped(text string, remove func(line string) string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for number, line := range trimmedLines(text) {
			if !yield(number, strings.Trim(remove(line), Whitespace)) {
				return
			}
		}
	}
}
