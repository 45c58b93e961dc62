package output

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/report"
)

// maxWarnings is the maximum number of warnings in a JSON document.
const maxWarnings = 1000

// WarningList collects the warnings of a command for its JSON document.
type WarningList struct {
	mu   sync.Mutex
	list []string
	more int // how many warnings were dropped because of maxWarnings
}

// Add records a warning.
func (w *WarningList) Add(text string) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if len(w.list) == maxWarnings {
		w.more++
		return
	}

	w.list = append(w.list, text)
}

// All returns the warnings so far.
func (w *WarningList) All() []string {
	w.mu.Lock()
	defer w.mu.Unlock()

	list := slices.Clone(w.list)
	if w.more > 0 {
		list = append(list, fmt.Sprintf("and %d more warnings", w.more))
	}

	return list
}

// lineHandler is a slog.Handler that prints "Warning: message key=value".
type lineHandler struct {
	slog.Handler // writes the attributes to line
	line         *bytes.Buffer
	mu           *sync.Mutex // protects line and w
	w            io.Writer
	warned       *WarningList
}

// NewLogHandler returns a handler that prints warnings and errors to w as plain lines. It also adds the warnings to the
// given list.
func NewLogHandler(w io.Writer, warned *WarningList) slog.Handler {
	line := &bytes.Buffer{}
	attributes := slog.NewTextHandler(line, &slog.HandlerOptions{
		Level: slog.LevelWarn,
		ReplaceAttr: func(groups []string, a slog.Attr) slog.Attr {
			if len(groups) == 0 && slices.Contains([]string{slog.TimeKey, slog.LevelKey, slog.MessageKey}, a.Key) {
				return slog.Attr{}
			}
			return a
		},
	})

	return &lineHandler{
		Handler: attributes,
		line:    line,
		mu:      &sync.Mutex{},
		w:       w,
		warned:  warned,
	}
}

func (l *lineHandler) Handle(ctx context.Context, r slog.Record) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.line.Reset()

	if err := l.Handler.Handle(ctx, r); err != nil {
		return err
	}

	text := strings.TrimSpace(apidoc.Printable(r.Message) + " " + l.line.String())
	word := "Error"
	color := report.Red

	if r.Level < slog.LevelError {
		word = "Warning"
		color = report.Yellow
		l.warned.Add(text)
	}

	_, err := fmt.Fprintf(l.w, "%s: %s\n", report.PainterFor(l.w).Paint(color, word), text)
	return err
}

func (l *lineHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	with := *l
	with.Handler = l.Handler.WithAttrs(attrs)
	return &with
}

func (l *lineHandler) WithGroup(name string) slog.Handler {
	with := *l
	with.Handler = l.Handler.WithGroup(name)
	return &with
}
