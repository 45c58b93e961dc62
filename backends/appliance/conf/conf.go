// Package conf parses the configuration files of other programs on an appliance, such as interfaces(5), netplan,
// wg-quick, aliases(5), pg_hba.conf and Monit's control files.
//
// The network parsers describe their results as [Interface] values. Parsers that extract only a few settings return
// [Directive] values, and the other formats have types of their own. The main callers are the readers in the
// subpackages of observe, and the packages monit and converge.
//
// The package does no I/O, so callers read the files and follow includes. Configuration files may contain passwords and
// private keys. The parsers therefore keep only the settings that Keel needs, and errors identify a problem by line
// number or key instead of quoting the line.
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

// Lines returns the lines of text with surrounding white space removed. It omits blank lines and lines that start with
// "#". A comment that follows other text on a line is kept.
func Lines(text string) []string {
	var kept []string
	for _, line := range trimmedLines(text) {
		if line != "" && line[0] != '#' {
			kept = append(kept, line)
		}
	}

	return kept
}

// rawLines yields the number and the content of each line of text. Numbers start at 1, and the line ending (LF or CRLF)
// is removed.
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

// trimmedLines is like rawLines, but also removes the white space around each line.
func trimmedLines(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for number, line := range rawLines(text) {
			if !yield(number, strings.Trim(line, Whitespace)) {
				return
			}
		}
	}
}

// syntaxError returns the error for an invalid line. The description must not quote the line, because the line may
// contain a secret.
func syntaxError(line int, what string) error {
	return fmt.Errorf("line %d: %s", line, what)
}

// FirstWord returns the first word of text, or "" if text is blank.
func FirstWord(text string) string {
	line, _, _ := strings.Cut(strings.Trim(text, Whitespace), "\n")
	if found := Words(line); len(found) > 0 {
		return found[0]
	}

	return ""
}

// A Directive is one setting in a server's configuration file, such as "port 6379". Name is in lower case. The parsers
// keep only the directives that Keel needs, so no Directive contains a password.
type Directive struct {
	Line int
	Name string
	Args []string
}

// The names of the directives that include other files. All parsers use these names, so that
// observe.Inspector.Directives can follow the includes of any format.
const (
	Include         = "include"
	IncludeIfExists = "include_if_exists"
	IncludeDir      = "include_dir"
)
