package nodeconfig

import (
	"strings"

	"github.com/tlspu/keel/api/document"
)

// MaxLogMessage limits an error in the log, in bytes.
const MaxLogMessage = 4 << 10

// ErrorText returns the text of an error, or "" for nil.
func ErrorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// Truncate shortens s to at most most bytes, without splitting a character, and marks the
// cut. It also removes control characters, which may come from a command's output.
func Truncate(s string, limit int) string {
	return document.Cut(document.Printable(strings.NewReplacer("\n", " ", "\t", " ").Replace(strings.ToValidUTF8(s, "\uFFFD"))), limit)
}
