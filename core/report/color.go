package report

import (
	"io"
	"os"
	"strings"

	"golang.org/x/term"
)

// Color is an ANSI SGR parameter. The zero value leaves text as it is.
type Color string

// The colors of Keel's output.
const (
	Red    Color = "31"
	Green  Color = "32"
	Yellow Color = "33"
	Cyan   Color = "36"
)

// Painter adds ANSI colors to text. A Painter that is false returns text unchanged.
type Painter bool

// PainterFor enables color if w is a terminal, following https://no-color.org.
func PainterFor(w io.Writer) Painter {
	return Painter(os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" && IsTerminal(w))
}

// IsTerminal reports whether w is a terminal. A writer that wraps another can provide
// Unwrap() io.Writer.
func IsTerminal(w io.Writer) bool {
	if wrapper, ok := w.(interface{ Unwrap() io.Writer }); ok {
		w = wrapper.Unwrap()
	}

	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Paint returns text in a color.
func (p Painter) Paint(c Color, text string) string {
	if !p || c == "" {
		return text
	}
	return "\x1b[" + string(c) + "m" + text + "\x1b[0m"
}

// Diff indents and colors a unified diff.
func (p Painter) Diff(text string) string {
	colors := map[byte]Color{'-': Red, '+': Green, '@': Cyan}
	var b strings.Builder
	for line := range strings.Lines(text) {
		painted := p.Paint(colors[line[0]], strings.TrimSuffix(line, "\n"))
		b.WriteString("  " + painted + "\n")
	}

	return b.String()
}
