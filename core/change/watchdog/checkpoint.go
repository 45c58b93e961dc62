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

// checkpointFile is the file that holds a backup of the administrators' accounts and login files (a
// revert.Checkpoint) while a script runs. It is removed once Keel has checked the script's effect
// on logins.
const checkpointFile = "checkpoint"

// SetCheckpoint stores a copy of the accounts and files that let the administrators log in. If Keel dies before it has
// checked what a script did, a rollback restores access from that copy. Passing nil removes the checkpoint.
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

// completeLog prepares a rollback after Keel died while running a script, whose changes are
// therefore missing from log. If the administrators are locked out, it adds records that restore
// their accounts and login files from the backup that SetCheckpoint stored. It also adds commands
// that reload the SSH servers. Without a backup, it does nothing.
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

	// Restore files and accounts only after a lockout. As long as an administrator can log in, a difference from the
	// checkpoint may be deliberate, such as a revoked key.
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

// kernelFile returns the path of the file that holds the snapshot of the running firewall and network. The file is in
// /run because the snapshot is obsolete after a boot, which rebuilds the kernel's state from the configuration files.
func (w *Watchdog) kernelFile() string { return w.service().heartbeatFile() + ".kernel" }

// SetKernel stores a snapshot, so that a rollback also restores the running firewall and network. Passing nil removes
// the snapshot.
func (w *Watchdog) SetKernel(ctx context.Context, s *netstate.Snapshot) error {
	if s == nil {
		return Format().Remove(w.tree, w.kernelFile())
	}

	return w.save(ctx, w.kernelFile(), s)
}

// kernel returns the stored snapshot of the firewall and network, or nil if it is missing or unreadable.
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
