// Package conf parses host configuration files. It does no I/O: callers follow includes.
// Results never contain passwords or private keys, and errors contain line numbers but no
// file content.
package conf

import (
	"fmt"
	"iter"
	"strings"
)

// Whitespace lists the characters that isspace(3) accepts in the C locale.
const Whitespace = " \t\n\v\f\r"

// Words splits a line at white space.
func Words(line string) []string {
	return strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(Whitespace, r) })
}

// Lines returns the trimmed lines of a string, without blank lines and comment lines. Text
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

// rawLines yields the lines of a string with their numbers, from 1, without LF or CRLF.
func rawLines(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		number := 0
		for line := range strings.Lines(text) {
			number++
			if !yield(number, strings.TrimRight(line, "\r\n")) {
				return
			}
		}
	}
}

// trimmedLines yields the trimmed lines of a string with their numbers.
func trimmedLines(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for number, line := range rawLines(text) {
			if !yield(number, strings.Trim(line, Whitespace)) {
				return
			}
		}
	}
}

// syntaxError reports a line that the real program rejects. what must not quote the line,
// which may contain a secret.
func syntaxError(line int, what string) error {
	return fmt.Errorf("line %d: %s", line, what)
}

// FirstWord returns the first word of text, or "".
func FirstWord(text string) string {
	line, _, _ := strings.Cut(strings.Trim(text, Whitespace), "\n")
	if found := Words(line); len(found) > 0 {
		return found[0]
	}

	return ""
}

// A Directive is one setting in a server's configuration file, such as "port 6379". Its name is in lower case. The
// parsers keep only the directives that Keel needs, so none holds a password.
type Directive struct {
	Line int
	Name string
	Args []string
}

// Include directives, normalized across all formats.
const (
	Include         = "include"
	IncludeIfExists = "include_if_exists"
	IncludeDir      = "include_dir"
)
