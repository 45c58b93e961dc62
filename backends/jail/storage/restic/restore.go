package restic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/confined"
	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/wait"
)

// The minor versions of restic (the N in 0.N) that introduced features which Keel checks for.
const (
	restoresHolesSince    = 15
	keepsBinaryLinksSince = 17
	repairsPacksSince     = 17
)

const (
	// fewHoles is the total size of holes, in bytes, that a restore may simply write as zeros.
	fewHoles = 1 << 20

	// spaceInterval is the time between two checks of the free space during a restore.
	spaceInterval = 20 * time.Millisecond
)

var errNoSandbox = errors.New("restic restores files only in a sandbox: run the agent as root")

// isAtLeast reports whether the installed restic has version 0.minor or later. It returns false if the version is
// unknown.
func (r Repository) isAtLeast(ctx context.Context, minor int) bool {
	var version [2]int

	out, _ := r.run(ctx, workDir{}, "version") // the next command reports the error
	_, _ = fmt.Sscanf(string(out), "restic %d.%d", &version[0], &version[1])

	return version[0] > 0 || version[1] >= minor
}

func (r Repository) checkRestorable(ctx context.Context, dir string, survey volumefs.Survey) error {
	free, err := volumefs.Available(dir)
	if err != nil {
		return err
	}

	refuse := volumefs.ErrOverLimit.Withf

	// A full disk must not prevent a backup, because the data will be restored on another disk.
	holesFit := survey.Holes <= max(free, survey.Data, fewHoles) || free < storage.MinFreeSpace

	switch {
	case survey.ManyLinks != "":
		return refuse("restic would read files such as %.200q once for each of their many hard links: "+
			"remove some of the links", survey.ManyLinks)
	case survey.OddXattr != "":
		return refuse("restic could not restore an extended attribute of %.200q: remove the attribute", survey.OddXattr)
	case survey.BinaryLink != "" && !r.isAtLeast(ctx, keepsBinaryLinksSince):
		return refuse("the target of the symlink %.200q is not UTF-8: install restic 0.%d or later",
			survey.BinaryLink, keepsBinaryLinksSince)
	case !holesFit && !r.isAtLeast(ctx, restoresHolesSince):
		return refuse("a restore would fill %d MiB of holes in sparse files, but only %d MiB are free: "+
			"install restic 0.%d or later",
			survey.Holes>>20, free>>20, restoresHolesSince)
	default:
		return nil
	}
}

// Restore extracts a backup that List has returned into an empty private directory. It writes nothing outside the
// directory. It returns storage.ErrNoSpace if the content needs more than budget bytes.
func (r Repository) Restore(ctx context.Context, b Backup, dir string, budget int64) error {
	if err := r.restoreFiles(ctx, b, dir, budget); err != nil {
		return err
	}

	return applyNote(dir, b.Note, dir)
}

// restoreFiles runs restic restore with the given further options.
func (r Repository) restoreFiles(ctx context.Context, b Backup, dir string, budget int64, options ...string) error {
	// A forged repository can make restic restore write anywhere, so a sandbox is required. An ordinary user cannot
	// create one.
	if !confined.Isolates() {
		return errNoSandbox
	}

	args := append([]string{"restore", "--no-lock", "--quiet", "--target", ".", b.ID}, options...)
	filled := b.Holes

	if filled > fewHoles && r.isAtLeast(ctx, restoresHolesSince) {
		args = append(args, "--sparse")
		filled = 0
	}

	if b.Data+filled > budget {
		return errNoSpace(budget)
	}

	restore := func(ctx context.Context) error {
		return r.stream(ctx, workDir{path: dir, writable: true}, io.Discard, args...)
	}

	// The size in the tag may be forged, so also watch the space that is really used.
	if err := WithinBudget(ctx, dir, budget, restore); err != nil {
		return err
	}

	return filework.Tidy(ctx, dir, filled > fewHoles)
}

func errNoSpace(budget int64) error {
	return fmt.Errorf("%w: the backup needs more than the %d MiB that are available", storage.ErrNoSpace, max(0, budget)>>20)
}

// WithinBudget calls the given function, and watches the free space on the file system of dir. If the free space
// shrinks by more bytes than the budget allows, WithinBudget cancels the function and returns storage.ErrNoSpace.
func WithinBudget(ctx context.Context, dir string, budget int64, fill func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	remaining := volumefs.Budget(dir, budget)

	go func() {
		for wait.Sleep(ctx, spaceInterval) == nil {
			if left, err := remaining(); err != nil || left < 0 {
				cancel(cmp.Or(err, errNoSpace(budget)))
			}
		}
	}()

	err := fill(ctx)
	if errors.Is(err, context.Canceled) {
		return context.Cause(ctx)
	}

	return err
}
