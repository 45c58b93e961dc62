package cli

import (
	"io"
	"log/slog"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/cmd/cli/internal/output"
)

// logSettings holds the logging flags of backend commands.
type logSettings struct {
	Format string `flag:"log-format" usage:"log format on standard error" enum:"text|json"`
	Level  string `flag:"log-level" usage:"minimum log level" enum:"debug|info|warn|error"`
}

// logger returns a structured logger that writes to w.
func (s logSettings) logger(w io.Writer) *slog.Logger {
	var level slog.Level
	_ = level.UnmarshalText([]byte(s.Level)) // validated by the enum tag

	options := &slog.HandlerOptions{Level: level}
	if s.Format == "json" {
		return slog.New(slog.NewJSONHandler(w, options))
	}

	return slog.New(slog.NewTextHandler(w, options))
}

// log returns the logger for the built-in commands. It prints warnings and errors as lines of text, and also collects
// the warnings for the JSON output.
func (a *app) log() *slog.Logger {
	return slog.New(output.NewLogHandler(a.err, &a.warnings))
}

// warn prints a warning about a target or document.
func (a *app) warn(target, sentence string) {
	text := apidoc.Printable(target + ": " + sentence)
	a.warnings.Add(text)
	a.eprintf("Warning: %s", text)
}

// inform prints a detail about a target that is no cause for concern. JSON output lists it among the warnings.
func (a *app) inform(target, sentence string) {
	text := apidoc.Printable(target + ": " + sentence)
	a.warnings.Add(text)
	a.eprintf("%s", text)
}
