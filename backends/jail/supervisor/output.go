package supervisor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/wait"
)

// maxOutput is the size in bytes from which Trim cuts the output of a jail, and the size of
// what it keeps.
const maxOutput = 8 << 20

// Print adds a line to the output of a jail.
func (r *Supervisor) Print(name, line string) error {
	if _, err := r.files.Mkdir("/"+name, 0o700); err != nil {
		return err
	}
	return r.files.Append("/"+name+"/output", []byte(line+"\n"))
}

// Trim cuts the output of all jails. Call it regularly: commands write to files, which grow
// until then. On a full disk, older output is dropped.
func (r *Supervisor) Trim(ctx context.Context) error {
	names, err := r.jails()
	if err != nil {
		return err
	}

	var errs []error
	for _, name := range names {
		file := "/" + name + "/output"
		info, err := r.files.Lstat(file)
		if host.IsMissing(err) || (err == nil && info.Size() < maxOutput) {
			continue
		}
		if err == nil {
			err = r.files.Rotate(ctx, file, file+".1", maxOutput)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("output of %s: %w", name, err))
		}
	}

	return errors.Join(errs...)
}

// CopyOutput writes the output of a jail to w, the oldest first. With follow it continues with
// new output until ctx is done, which is no error. Output that Trim cuts meanwhile may be missing.
// It starts with the last tail lines, or with all output if tail is negative.
func (r *Supervisor) CopyOutput(ctx context.Context, name string, w io.Writer, tail int, follow bool) error {
	file := "/" + name + "/output"
	start, missing, err := r.seekLines(file, tail)
	if err == nil && missing != 0 {
		var older int64
		older, _, err = r.seekLines(file+".1", missing)
		if err == nil {
			_, err = r.copy(ctx, w, file+".1", older)
		}
	}

	if err != nil {
		return err
	}

	for offset := start; ; {
		next, err := r.copy(ctx, w, file, offset)
		if err != nil || !follow {
			return err
		}

		offset = next

		if wait.Sleep(ctx, 250*time.Millisecond) != nil {
			return nil //nolint:nilerr // the client has stopped following
		}
	}
}

// copy writes a file to w from offset and returns the offset of what follows.
func (r *Supervisor) copy(ctx context.Context, w io.Writer, file string, offset int64) (int64, error) {
	for ctx.Err() == nil {
		data, next, err := r.files.Tail(file, offset, 64<<10)
		if host.IsMissing(err) {
			return 0, nil
		}
		if err != nil || len(data) == 0 {
			return next, err
		}

		if _, err := w.Write(data); err != nil {
			return 0, err
		}

		offset = next
	}

	return offset, nil
}

// seekLines returns the offset of the last n lines of a file, and how many of them the file
// is too short to have. A negative n selects the whole file.
func (r *Supervisor) seekLines(file string, n int) (offset int64, missing int, err error) {
	info, err := r.files.Lstat(file)
	switch {
	case n < 0 || host.IsMissing(err):
		return 0, n, nil
	case err != nil:
		return 0, 0, err
	case n == 0 || info.Size() == 0:
		return info.Size(), n, nil
	}

	for end := info.Size() - 1; end > 0; end = offset {
		offset = max(0, end-64<<10)
		data, _, err := r.files.Tail(file, offset, end-offset)
		if err != nil {
			return 0, 0, err
		}

		for i := bytes.LastIndexByte(data, '\n'); i >= 0; i = bytes.LastIndexByte(data[:i], '\n') {
			n--
			if n == 0 {
				return offset + int64(i) + 1, 0, nil
			}
		}
	}

	return 0, n - 1, nil
}

// LastLines returns the end of a jail's output on one short line, or "" if it is unreadable.
func (r *Supervisor) LastLines(name string) string {
	const (
		maxLines = 3
		maxBytes = 400
	)

	file := "/" + name + "/output"
	info, err := r.files.Lstat(file)
	if err != nil {
		return ""
	}

	data, _, _ := r.files.Tail(file, max(0, info.Size()-maxBytes), maxBytes)
	lines := strings.FieldsFunc(strings.ToValidUTF8(string(data), ""), func(c rune) bool {
		return c == '\n' || c == '\r'
	})

	return strings.Join(slices.Compact(lines[max(0, len(lines)-maxLines):]), "; ")
}
