package supervisor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tlspu/keel/core/host"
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
	names, err := r.files.List("/")
	if err != nil {
		return err
	}
	var errs []error
	for _, name := range names {
		file := "/" + name + "/output"
		info, err := r.files.Lstat(file)
		if host.IsMissing(err) || err == nil && info.Size() < maxOutput {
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

// CopyOutput writes the output of a jail to w, the oldest first. With follow it goes on with
// new output until ctx is done, which is no error. Output that Trim cuts meanwhile may be missing.
func (r *Supervisor) CopyOutput(ctx context.Context, name string, w io.Writer, follow bool) error {
	file := "/" + name + "/output"
	if _, err := r.copy(ctx, w, file+".1", 0); err != nil {
		return err
	}
	poll := time.NewTicker(250 * time.Millisecond)
	defer poll.Stop()
	for offset := int64(0); ; {
		next, err := r.copy(ctx, w, file, offset)
		if err != nil || !follow {
			return err
		}
		offset = next
		select {
		case <-poll.C:
		case <-ctx.Done():
			return nil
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
