package filework

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"

	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
)

func systemJobs() []job { return []job{mirrorJob{}, refillJob{}} }

// A Pause pauses the jails that write to the directories being copied, calls the finish function to complete the copy,
// and resumes the jails.
type Pause func(finish func(context.Context) error) error

// Mirror copies directories with a [volumefs.Mirror] in a child process, and keeps [storage.MinFreeSpace] free. It
// copies as much as it can while the jails run, and then uses the Pause to copy the rest while they are paused. Pass a
// nil Pause if nothing writes to the originals.
func Mirror(ctx context.Context, trees []volumefs.Pair, pause Pause) error {
	var c child

	work := mirrorJob{IsLive: pause != nil}

	for _, tree := range trees {
		parent, name := filepath.Split(tree.To)
		if err := os.MkdirAll(parent, 0o700); err != nil {
			return err
		}

		work.Trees = append(work.Trees, volumefs.Pair{From: c.Read(tree.From), To: filepath.Join(c.Write(parent), name)})
	}

	if pause == nil {
		return c.run(ctx, work)
	}

	return c.runWithPause(ctx, work, pause)
}

// runWithPause runs a job that needs the jails paused for its last step. The job sends one signal when it is ready for
// the pause, and waits for a signal that the jails are paused. It sends a second signal when the jails may resume.
func (c *child) runWithPause(ctx context.Context, work job, pause Pause) error {
	var running sync.WaitGroup
	defer running.Wait()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	paused := make(chan struct{})
	events := make(chan error, 3) // nil for each signal, then an error when the child exits

	c.in = signalWhen(ctx, paused)
	c.out = onSignal(func() { events <- nil })

	running.Go(func() { events <- cmp.Or(c.run(ctx, work), io.ErrUnexpectedEOF) })

	if err := <-events; err != nil {
		return err
	}

	return pause(func(ctx context.Context) error {
		close(paused)

		select {
		case err := <-events:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

type mirrorJob struct {
	Trees  []volumefs.Pair
	IsLive bool
}

func (j mirrorJob) do(ctx context.Context, in io.Reader, out io.Writer) error {
	mirror, err := volumefs.NewMirror(ctx, j.Trees, storage.MinFreeSpace)
	if err != nil {
		return err
	}

	if j.IsLive {
		if err := mirror.Approach(ctx); err != nil {
			return err
		}

		if err := errors.Join(signal(out), awaitSignal(in)); err != nil {
			return err
		}
	}

	if err := mirror.Finish(ctx); err != nil {
		return err
	}

	return signal(out)
}

// CheckRefill runs [volumefs.CheckRefill] in a child process.
func CheckRefill(ctx context.Context, dir, from string) error {
	var c child

	return c.run(ctx, refillJob{Dir: c.Read(dir), From: c.Read(from), OnlyCheck: true})
}

// Refill runs [volumefs.Refill] in a child process.
func Refill(ctx context.Context, dir, from string) error {
	var c child

	return c.run(ctx, refillJob{Dir: c.Write(dir), From: c.Read(from)})
}

type refillJob struct {
	Dir       string
	From      string
	OnlyCheck bool
}

func (j refillJob) do(ctx context.Context, _ io.Reader, _ io.Writer) error {
	if j.OnlyCheck {
		return volumefs.CheckRefill(ctx, j.Dir, j.From)
	}

	return volumefs.Refill(ctx, j.Dir, j.From)
}
