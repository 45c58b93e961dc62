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

// Truncate returns s as one printable line of at most limit bytes, with an ellipsis if it
// was shortened.
func Truncate(s string, limit int) string {
	s = strings.ToValidUTF8(s, "\uFFFD")
	s = strings.NewReplacer("\n", " ", "\t", " ").Replace(s)

	return document.Cut(document.Printable(s), limit)
}
