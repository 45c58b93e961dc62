// Package output formats what the CLI prints: diff reports, text diffs, warnings and exit codes.
package output

import "strings"

// Output formats.
const (
	FormatText  = "text"
	FormatJSON  = "json"
	FormatJUnit = "junit" // diff only
)

// OrDash returns a cell, or "-" if it is empty.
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
