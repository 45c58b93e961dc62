package watchdog

import (
	"context"
	"errors"
	"slices"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/netstate"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// checkpointFile holds a revert.Checkpoint from the start of a script until Keel has reviewed its effects.
const checkpointFile = "checkpoint"

// SetCheckpoint lets a rollback restore access if the process dies before it can review a script. nil removes
// the checkpoint.
func (w *Watchdog) SetCheckpoint(ctx context.Context, c *revert.Checkpoint) error {
	if c == nil {
		return w.remove(checkpointFile)
	}

	return w.Save(ctx, checkpointFile, c)
}

// isAdministered reports whether the files show that an administrator can log in.
func (w *Watchdog) isAdministered() bool {
	who, err := access.Read(access.Source{Files: w.tree.Inspecting(), OnlyLogins: true, Now: w.now()})
	return err == nil && len(who.Administrators()) > 0
}

// completeLog records what an unreviewed script has done to the administrators' access.
func (w *Watchdog) completeLog(ctx context.Context, log *host.UndoLog) error {
	var checkpoint revert.Checkpoint

	err := w.Load(checkpointFile, &checkpoint)
	if statefile.IsMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}

	records, err := log.Records()
	if len(records) == 0 {
		return err // the script has not started
	}

	missing := checkpoint.ServerCommands(&w.tree.View)

	// As long as someone can log in, a difference may be their work, such as a revoked key.
	if !w.isAdministered() {
		missing = slices.Concat(checkpoint.Unrecorded(w.tree, records, w.now()), missing)
	}

	for _, change := range missing {
		change.Document = records[len(records)-1].Document
		err = errors.Join(err, log.Record(ctx, change))
	}

	if err != nil {
		return err
	}

	return w.SetCheckpoint(ctx, nil)
}

// kernelFile holds a netstate.Snapshot. It is in /run, because a boot builds the kernel's state from the files.
func (w *Watchdog) kernelFile() string { return w.service().heartbeatFile() + ".kernel" }

// SetKernel makes a rollback restore the running firewall and network too. nil removes the snapshot.
func (w *Watchdog) SetKernel(ctx context.Context, s *netstate.Snapshot) error {
	if s == nil {
		return Format().Remove(w.tree, w.kernelFile())
	}

	return w.save(ctx, w.kernelFile(), s)
}

// kernel returns nil if there is no snapshot.
func (r *reverter) kernel() *netstate.Snapshot {
	s := new(netstate.Snapshot)

	err := r.load(r.kernelFile(), s)
	if err == nil {
		return s
	}

	if !statefile.IsMissing(err) {
		r.note(err)
	}

	return nil
}
