package supervisor

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"

	"github.com/tlspu/keel/backends/jail/driver/supervisor/logfile"
	"github.com/tlspu/keel/core/host"
)

// A logReader reads the records of a log in order. It keeps the files open, so it can finish reading a file that a
// rotation has renamed or deleted.
type logReader struct {
	files *host.Tree
	path  string

	queue      []*openLog // oldest first; the last file may still grow
	previousID string     // the FileID of the file that was read before the first in queue
	buffer     []byte
}

type openLog struct {
	file   *os.File
	id     string
	offset int64
}

// open opens one file of the log. It returns nil without an error if the file does not exist.
func (r *logReader) open(path string) (*openLog, error) {
	file, err := r.files.Open(path)
	if host.IsMissing(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	info, err := file.Stat()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}

	return &openLog{file: file, id: logfile.FileID(info)}, nil
}

// openBoth opens the rotated log file (NAME.1) and the current one, and queues them for reading
// unless they are already queued. If the log is rotated between the two opens, it starts over, so
// that no file is skipped.
func (r *logReader) openBoth() error {
	older := r.path + logfile.OlderSuffix

	for {
		before := r.idOf(older)

		if err := r.enqueue(older); err != nil {
			return err
		}

		current, err := r.open(r.path)
		if err != nil {
			return err
		}

		rotated := r.idOf(older) != before

		switch {
		case current != nil && rotated:
			_ = current.file.Close() // read-only
		case current != nil:
			r.add(current)
			return nil
		case !rotated:
			return nil
		}
	}
}

// idOf returns the FileID of a file, or "" if the file is missing or cannot be examined.
func (r *logReader) idOf(path string) string {
	log, _ := r.open(path)
	if log == nil {
		return ""
	}

	_ = log.file.Close() // read-only

	return log.id
}

func (r *logReader) enqueue(path string) error {
	log, err := r.open(path)
	if log != nil {
		r.add(log)
	}

	return err
}

func (r *logReader) add(log *openLog) {
	for _, queued := range r.queue {
		if queued.id == log.id {
			_ = log.file.Close() // read-only
			return
		}
	}

	r.queue = append(r.queue, log)
}

// followRotation checks whether the log has been rotated, and queues the new files. It reports whether it queued any.
func (r *logReader) followRotation() (bool, error) {
	before := len(r.queue)

	current := r.idOf(r.path)
	if current == "" || (before > 0 && current == r.queue[before-1].id) {
		return false, nil
	}

	err := r.openBoth()

	return len(r.queue) > before, err
}

func (r *logReader) close() {
	for _, log := range r.queue {
		_ = log.file.Close() // read-only
	}
}

// read calls visit for each record that has not been read yet. If a whole file was rotated away unread, it inserts a
// record that says so.
func (r *logReader) read(ctx context.Context, visit func(logfile.Record) error) error {
	const gap = "keel: output was rotated away before it could be read"

	checkGap := func(record logfile.Record) error {
		switch {
		case record.Kind != logfile.Rotated:
			return visit(record)
		case r.previousID != "" && r.previousID != string(record.Text):
			return visit(logfile.Record{Time: record.Time, Kind: logfile.Full, Text: []byte(gap)})
		default:
			return nil
		}
	}

	for len(r.queue) > 0 {
		log := r.queue[0]
		if err := r.readFile(ctx, log, checkGap); err != nil || len(r.queue) == 1 {
			return err
		}

		_ = log.file.Close() // read-only
		r.previousID = log.id
		r.queue = r.queue[1:]
	}

	return nil
}

// countLines returns the number of lines that read would deliver now, without consuming them.
func (r *logReader) countLines(ctx context.Context) (lines int, err error) {
	inLine := false
	count := func(record logfile.Record) error {
		if record.Kind == logfile.Rotated {
			return nil
		}

		if !inLine {
			lines++
		}

		inLine = record.Kind == logfile.Partial

		return nil
	}

	for _, log := range r.queue {
		dryRun := *log
		if err := r.readFile(ctx, &dryRun, count); err != nil {
			return 0, err
		}
	}

	return lines, nil
}

// readFile calls visit for each complete record after log.offset, and advances the offset.
func (r *logReader) readFile(ctx context.Context, log *openLog, visit func(logfile.Record) error) error {
	if r.buffer == nil {
		r.buffer = make([]byte, 64<<10)
	}

	if info, err := log.file.Stat(); err == nil && info.Size() < log.offset {
		log.offset = 0 // someone has truncated the file
	}

	for ctx.Err() == nil {
		n, err := log.file.ReadAt(r.buffer, log.offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}

		complete := r.buffer[:bytes.LastIndexByte(r.buffer[:n], '\n')+1]

		switch {
		case len(complete) > 0:
			log.offset += int64(len(complete))
			err = visitLines(complete, visit)
		case n == len(r.buffer): // only a damaged file has such long lines
			log.offset += int64(n)
			err = visit(logfile.Record{Kind: logfile.Partial, Text: r.buffer})
		default:
			return nil
		}

		if err != nil {
			return err
		}
	}

	return nil
}

func visitLines(lines []byte, visit func(logfile.Record) error) error {
	for line := range bytes.Lines(lines) {
		if err := visit(logfile.Parse(line[:len(line)-1])); err != nil {
			return err
		}
	}

	return nil
}
