package supervisor

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/jail/driver/supervisor/logfile"
	"github.com/tlspu/keel/core/wait"
)

func logOf(name string) string { return "/" + name + "/output" }

// Print adds a line to the output of a jail.
func (sup *Supervisor) Print(name, line string) error {
	if _, err := sup.files.Mkdir("/"+name, 0o700); err != nil {
		return err
	}

	log := logfile.NewWriter(sup.path+logOf(name), time.Now) //nolint:forbidigo // the real clock, as for commands
	defer log.Close()

	_, err := log.Write([]byte(line + "\n"))

	return err
}

// A Selection holds the options of keel logs, such as --tail and --follow.
type Selection struct {
	Tail       int       // begin with this many last lines; negative means all lines
	Since      time.Time // omit earlier lines, and lines that have no timestamp
	Follow     bool      // keep waiting for new output
	Timestamps bool      // prefix each line with its timestamp
}

const followInterval = 100 * time.Millisecond

// CopyOutput writes the output of a jail to w, oldest line first. With Follow, it continues until ctx is done, and then
// returns nil. If w is so slow that log rotation deletes output before it is read, CopyOutput writes a line that says
// so.
func (sup *Supervisor) CopyOutput(ctx context.Context, name string, w io.Writer, s Selection) error {
	log := &logReader{files: sup.files, path: logOf(name)}
	defer log.close()

	if err := log.openBoth(); err != nil {
		return err
	}

	out := &linePrinter{out: bufio.NewWriterSize(w, 64<<10), timestamps: s.Timestamps}
	if !s.Since.IsZero() {
		out.since = logfile.FormatTime(s.Since)
	}

	if s.Tail >= 0 {
		lines, err := log.countLines(ctx)
		if err != nil {
			return err
		}

		out.skip = lines - s.Tail
	}

	for {
		if err := log.read(ctx, out.print); err != nil {
			return err
		}

		if err := out.out.Flush(); err != nil || !s.Follow {
			return err
		}

		moved, err := log.followRotation()
		if err != nil {
			return err
		}

		if ctx.Err() != nil || (!moved && wait.Sleep(ctx, followInterval) != nil) {
			return nil
		}
	}
}

// A linePrinter reassembles log records into the lines that the command wrote, and prints the selected lines.
type linePrinter struct {
	out        *bufio.Writer
	since      []byte
	skip       int // the number of lines still to skip
	timestamps bool

	inLine bool // the last record was partial
	hidden bool // the current line is not selected
}

func (p *linePrinter) print(record logfile.Record) error {
	begins := !p.inLine
	p.inLine = record.Kind == logfile.Partial

	if begins {
		p.hidden = p.skip > 0 || bytes.Compare(record.Time, p.since) < 0
	}

	if !p.inLine {
		p.skip--
	}

	if p.hidden {
		return nil
	}

	// A bufio.Writer remembers its first error, so it is enough to check the last write.
	if begins && p.timestamps && len(record.Time) > 0 {
		_, _ = p.out.Write(record.Time)
		_ = p.out.WriteByte(' ')
	}

	_, err := p.out.Write(record.Text)
	if !p.inLine {
		err = p.out.WriteByte('\n')
	}

	return err
}

// LastLines returns the last few lines of a jail's output, shortened and joined with semicolons to fit into a message.
// It returns "" if the log cannot be read.
func (sup *Supervisor) LastLines(name string) string {
	const (
		maxLines = 3
		maxBytes = 400
		window   = 32 << 10 // enough for the longest record
	)

	info, err := sup.files.Lstat(logOf(name))
	if err != nil {
		return ""
	}

	data, _, _ := sup.files.Tail(logOf(name), max(0, info.Size()-window), window)
	if info.Size() > window {
		_, data, _ = bytes.Cut(data, []byte("\n")) // the first record is incomplete
	}

	var text []byte
	for line := range bytes.Lines(data) {
		switch record := logfile.Parse(bytes.TrimSuffix(line, []byte("\n"))); record.Kind {
		case logfile.Full:
			text = append(append(text, record.Text...), '\n')
		case logfile.Partial:
			text = append(text, record.Text...)
		}
	}

	end := string(text[max(0, len(text)-maxBytes):])
	lines := strings.FieldsFunc(strings.ToValidUTF8(end, ""), func(c rune) bool {
		return c == '\n' || c == '\r'
	})

	return strings.Join(slices.Compact(lines[max(0, len(lines)-maxLines):]), "; ")
}
