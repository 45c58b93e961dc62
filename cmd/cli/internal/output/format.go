// Package output formats what the commands in package cli print: diff reports, text diffs, warnings and exit codes.
//
// A [Comparison] collects and prints the results of keel diff. A [Stream] wraps standard output and remembers write
// errors, and a [WarningList] collects warnings for the JSON output.
package output

import "strings"

// Output formats.
const (
	FormatText  = "text"
	FormatJSON  = "json"
	FormatJUnit = "junit" // diff only
)

// OrDash returns the text of a table cell, or "-" if the text is empty.
func OrDash(cell string) string {
	if cell == "" {
		return "-"
	}
	return cell
}

// Wrap breaks text between words into lines of at most width bytes. Longer words are
// not split.
func Wrap(text string, width int) []string {
	lines := []string{""}
	for word := range strings.FieldsSeq(text) {
		last := &lines[len(lines)-1]
		switch {
		case *last == "":
			*last = word
		case len(*last)+1+len(word) <= width:
			*last += " " + word
		default:
			lines = append(lines, word)
		}
	}

	return lines
}
