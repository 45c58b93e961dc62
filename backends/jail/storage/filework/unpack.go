package filework

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"syscall"
	"time"

	"github.com/tlspu/keel/backends/jail/storage/imagefs"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
)

const (
	// unpackMemory is enough for a layer with several million files.
	unpackMemory = 1 << 30

	// spendingUnit is the disk space in bytes that one signal of an unpackJob stands for.
	spendingUnit = 64 << 10
)

var errChildEnded = errors.New("the process has ended")

// Unpack runs [imagefs.Unpack] in a child process, with limits on memory and time. No read from the reader is in
// progress when Unpack returns.
//
// Unpack reports the disk space that it uses to the spend function, in small portions. It stops as soon as that
// function returns an error. This lets archives that are unpacked at the same time share one limit.
func Unpack(ctx context.Context, from io.Reader, a imagefs.Archive, spend func(size int64) error) error {
	return unpack(ctx, &child{memory: unpackMemory}, from, unpackJob{Archive: a}, spend)
}

func unpack(ctx context.Context, c *child, from io.Reader, work unpackJob, spend func(size int64) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// With this pipe, only the calling goroutine reads the archive, so no read is still blocked after the return.
	in, feed := io.Pipe()

	work.Archive.Dir = c.Write(work.Archive.Dir)
	c.in = in
	c.out = onSignal(func() {
		if err := spend(spendingUnit); err != nil {
			cancel(err)
		}
	})

	ended := make(chan error, 1)

	go func() {
		ended <- c.run(ctx, work)
		_ = in.CloseWithError(errChildEnded)
	}()

	if _, err := io.Copy(feed, from); err != nil && !errors.Is(err, errChildEnded) {
		cancel(err)
	}

	_ = feed.Close()
	err := <-ended

	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, volumefs.ErrOverLimit):
		return fmt.Errorf("unpacking the archive needs more than %d MiB of memory: spread its files over more layers",
			c.memory>>20)
	default:
		return err
	}
}

type unpackJob struct {
	Archive imagefs.Archive

	// UsedTime is added to the CPU time, so that tests need not wait for the limit.
	UsedTime time.Duration
}

func (j unpackJob) do(_ context.Context, in io.Reader, out io.Writer) error {
	debug.SetMemoryLimit(unpackMemory * 3 / 4) // collect the garbage before the kernel refuses more

	var unreported int64

	meter := &imagefs.Meter{OnSpend: func(size int64) {
		unreported += size

		if signals := unreported / spendingUnit; signals > 0 {
			_, _ = out.Write(make([]byte, signals)) // fails only if the parent is gone, which ends this process
			unreported %= spendingUnit
		}
	}}

	ended := make(chan error, 1)
	go func() { ended <- imagefs.Unpack(in, j.Archive, meter) }()

	// Count ticks instead of reading the clock, so that a suspended host does not look like a stalled extraction.
	const interval = 100 * time.Millisecond

	ticker := time.NewTicker(interval)
	defer ticker.Stop()

	for elapsed := interval; ; elapsed += interval {
		select {
		case err := <-ended:
			return err
		case <-ticker.C:
		}

		if err := meter.Check(j.UsedTime+cpuTime(), elapsed); err != nil {
			return err
		}
	}
}

// cpuTime returns how much CPU time this process has used.
func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // the arguments are valid

	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
