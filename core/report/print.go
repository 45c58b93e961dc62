package report

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/tlspu/keel/api/document"
)

// WriteJSON writes v as ASCII, indented by two spaces, so that any program and terminal
// can read it.
func WriteJSON(w io.Writer, v any) error {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")

	if err := enc.Encode(v); err != nil {
		return fmt.Errorf("encode JSON: %w", err)
	}

	_, err := w.Write(ascii(buf.Bytes()))
	return err
}

// ascii replaces the non-ASCII characters in a JSON text with \u escapes.
func ascii(text []byte) []byte {
	var b []byte
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		switch {
		case r < 0x7f:
			b = append(b, text[0])
		case r > 0xffff:
			high, low := utf16.EncodeRune(r)
			b = fmt.Appendf(b, `\u%04x\u%04x`, high, low)
		default:
			b = fmt.Appendf(b, `\u%04x`, r)
		}

		text = text[size:]
	}

	return b
}

// WriteTable writes rows as aligned columns; the first row is the heading.
func WriteTable(w io.Writer, rows [][]string) error {
	var aligned strings.Builder

	t := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		for i, cell := range row {
			row[i] = document.Printable(cell)
		}

		// Empty cells are written too. Otherwise tabwriter would end their columns at this row, and the rows below
		// would get different widths.
		_, _ = fmt.Fprintln(t, strings.Join(row, "\t")) // a Builder does not fail
	}

	_ = t.Flush()

	for line := range strings.Lines(aligned.String()) {
		if _, err := fmt.Fprintln(w, strings.TrimRight(line, " \n")); err != nil {
			return err
		}
	}

	return nil
}
