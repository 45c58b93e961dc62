package report

import (
	"errors"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// maxLine is the maximum length of one line of an error in messages, in bytes.
const maxLine = 4 << 10

// Lines returns the lines of an error's text, and shortens long ones. It returns nil for
// nil.
func Lines(err error) []string {
	if err == nil {
		return nil
	}

	lines := strings.Split(err.Error(), "\n")
	for i, line := range lines {
		lines[i] = document.Cut(line, maxLine)
	}

	return lines
}

// OneLine returns an error's text on one line, or "" for nil.
func OneLine(err error) string { return strings.Join(Lines(err), "; ") }

// JoinMessages joins messages on one line, and skips the empty ones.
func JoinMessages(messages ...string) string {
	isEmpty := func(message string) bool { return message == "" }

	return strings.Join(slices.DeleteFunc(slices.Clone(messages), isEmpty), "; ")
}

// Named prefixes each line of an error with a name, unless the line already starts with that name. It returns nil
// for nil.
func Named(name string, err error) error {
	if err == nil {
		return nil
	}

	lines := Lines(err)
	for i, line := range lines {
		if !strings.HasPrefix(line, name+":") {
			lines[i] = name + ": " + line
		}
	}

	return errors.New(strings.Join(lines, "\n"))
}

// A DocumentError is an error in a document.
type DocumentError struct {
	Source string // names the document, as plugin.Doc.Source does
	Err    error
}

func (e *DocumentError) Error() string { return e.Source + ": " + e.Err.Error() }

// Unwrap returns the error without the name of the document.
func (e *DocumentError) Unwrap() error { return e.Err }

// ShortDigests abbreviates the SHA-256 digests in text to 12 digits, as container tools do.
func ShortDigests(text string) string {
	const (
		prefix = "sha256:"
		full   = 64
		short  = 12
	)

	parts := strings.Split(text, prefix)

	for i, part := range parts[1:] {
		if digits := len(part) - len(strings.TrimLeft(part, "0123456789abcdef")); digits == full {
			parts[i+1] = part[:short] + part[full:]
		}
	}

	return strings.Join(parts, prefix)
}
