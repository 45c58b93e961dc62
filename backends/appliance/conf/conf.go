// Package conf parses configuration files of a machine, each by its manual page. It
// opens no files: an include is a value that the caller follows. It keeps no passwords
// and no private keys, and an error has a line number but no text of the file.
package conf

import (
	"fmt"
	"iter"
	"strings"
)

// Whitespace are the white space characters of C, without those of Unicode.
const Whitespace = " \t\n\v\f\r"

// Words splits a line at blanks.
func Words(line string) []string {
	return strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(Whitespace, r) })
}

// Lines returns the trimmed lines of a text, without blank lines and comment lines. Text
// after a value stays.
func Lines(text string) []string {
	var kept []string
	for _, line := range trimmedLines(text) {
		if line != "" && line[0] != '#' {
			kept = append(kept, line)
		}
	}
	return kept
}

// rawLines yields the lines of a text with their numbers, from 1, without LF or CRLF.
func rawLines(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		number := 0
		for line := range strings.Lines(text) {
			if number++; !yield(number, strings.TrimRight(line, "\r\n")) {
				return
			}
		}
	}
}

// trimmedLines yields the trimmed lines of a text with their numbers.
func trimmedLines(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for number, line := range rawLines(text) {
			if !yield(number, strings.Trim(line, Whitespace)) {
				return
			}
		}
	}
}

// syntaxError is the error for a line that makes a program refuse the file. The text of the
// line may be a secret, so what must be a constant.
func syntaxError(line int, what string) error { return fmt.Errorf("line %d: %s", line, what) }

// FirstWord returns the first word of text, or "".
func FirstWord(text string) string {
	line, _, _ := strings.Cut(strings.Trim(text, Whitespace), "\n")
	if found := Words(line); len(found) > 0 {
		return found[0]
	}
	return ""
}
