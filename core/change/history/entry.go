// Package history stores the numbered changes that Keel has made to a host. A Store reads and updates the history, a
// Writer adds one Entry to it, and each Entry lists the Documents that were changed. The transaction and watchdog
// packages write the history; keel history and keel undo read it.
//
// The files are in Dir, which only root can read:
//
//	index.json      the last number, and the paths that hold Secrets
//	N/entry.json    the Entry with the number N
//	N/records, …    the host.UndoLog of that entry
//
// An entry is stored before its first change is made. The process that writes the entry locks the entry's directory
// until it has finished, so readers can tell a running change from an interrupted one.
package history

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

// An Entry is one numbered change in keel history: everything that one command, or one pass of an agent, has changed.
type Entry struct {
	Number  int       `json:"number"`
	Time    time.Time `json:"time"`
	User    string    `json:"user"`
	Command string    `json:"command"` // such as "keel apply"
	// Agent is set for a pass of an agent. The documents of such an entry are unrelated, and only happened to run in
	// the same pass.
	Agent bool `json:"agent,omitempty"`
	// Records is the number of records in the entry's undo log. It is set when the entry is closed.
	Records int `json:"records,omitempty"`
	// Live is set if the change was made to a running host, and not to an image.
	Live bool `json:"live,omitempty"`
	// Undoes is the number of the change that this one reverts, or 0.
	Undoes int `json:"undoes,omitempty"`
	// Retries counts the later attempts that failed in the same way. Those attempts get no entry of their own.
	Retries int `json:"retries,omitempty"`

	Documents []*Document `json:"documents,omitempty"`
}

// A Document records how one NodeConfig, or one section of an appliance's instance spec, was
// applied within a history Entry. It holds the result, and what an undo needs to know, such as the
// units to restart.
type Document struct {
	Name   string `json:"name"`
	Source string `json:"source,omitempty"` // where the document came from, such as a file name
	// Digest identifies what the document declares: two versions that declare the same have the same digest. The digest
	// may be derived from Secrets, so it is never shown.
	Digest string `json:"digest,omitempty"`
	// Sensitive is set if the document uses Secrets. The content of its files and its commands are then never shown.
	Sensitive bool `json:"sensitive,omitempty"`
	// Redacted is set if values that look like secrets must be removed before the document's files are shown.
	Redacted bool `json:"redacted,omitempty"`
	// AllowLockout is set if the document is allowed to lock the administrators out.
	AllowLockout bool `json:"allowLockout,omitempty"`
	// AffectsAccess is set if any change of this document could lock the administrators out, whichever files it writes.
	AffectsAccess bool `json:"affectsAccess,omitempty"`

	// Units are the units that read the document's files. They are restarted or reloaded after an undo or a rollback.
	Units restart.Units `json:"units,omitzero"`
	// Running holds the full names of the units that the change affects, and that ran before it. Stopped holds those of
	// them that were down when the change ended. Any other unit that is stopped now was stopped by somebody else.
	Running []string `json:"running,omitempty"`
	Stopped []string `json:"stopped,omitempty"`
	// Failed holds the listed units that had already failed before the change.
	Failed []string `json:"failed,omitempty"`
	// Window is how long a restarted unit must stay up.
	Window time.Duration `json:"window,omitempty"`
	// QuietUnits is set if the logs of Units may quote the Secrets of another document.
	QuietUnits bool `json:"quietUnits,omitempty"`
	// Journals are the paths of the files in which the change records unfinished work, such as pending restarts.
	Journals []string `json:"journals,omitempty"`
	// HealthChecks is set if the document has spec.rollout.
	HealthChecks *HealthChecks `json:"healthChecks,omitempty"`

	Result Result `json:"result,omitempty"`
	Error  string `json:"error,omitempty"`
	// Left says what an undo or a rollback has left on the host. It only applies while Result is PartlyUndone.
	Left string `json:"left,omitempty"`
	// Watchdog is the name of the watchdog that may still roll the change back. It is empty once the outcome is
	// decided.
	Watchdog string `json:"watchdog,omitempty"`
	// Repair is set if the same version of the document had been applied before, so that this change only corrected
	// drift.
	Repair bool `json:"repair,omitempty"`
	// RetryOf is the number of the unfinished change that this one continues, or 0.
	RetryOf int `json:"retryOf,omitempty"`
}

// HealthChecks holds the checks and timeouts from a document's spec.rollout. A change that fails them is rolled back.
type HealthChecks struct {
	// Checks are shell commands.
	Checks []string `json:"checks,omitempty"`
	// Dependent holds the checks that failed when the command began, and so may need the change of an earlier document.
	Dependent []string `json:"dependent,omitempty"`
	// Required lists the units that must stay up if they are running.
	Required []string `json:"required,omitempty"`

	MinReady         time.Duration `json:"minReady"`
	UnhealthyTimeout time.Duration `json:"unhealthyTimeout"`
	Deadline         time.Duration `json:"deadline"`

	// Paused and Drains are set if spec.rollout is paused, or asks to drain the node. A command such as keel apply then
	// refuses to make the change.
	Paused bool `json:"paused,omitempty"`
	Drains bool `json:"drains,omitempty"`
}

// ChecksAfterRevert returns the health checks that must pass once all the given documents are reverted, by document.
// The documents must be in the order in which they were applied.
func ChecksAfterRevert(documents []*Document) map[*Document][]string {
	checks := map[*Document][]string{}

	for i, d := range documents {
		if d.HealthChecks == nil {
			continue
		}

		// Whatever the first document depends on is not reverted.
		needsReverted := func(check string) bool { return i > 0 && slices.Contains(d.HealthChecks.Dependent, check) }
		checks[d] = slices.DeleteFunc(slices.Clone(d.HealthChecks.Checks), needsReverted)
	}

	return checks
}

// A Result is the state of a change as keel history shows it, such as "applied" or "rolled back".
type Result string

// The possible results of a change.
const (
	Running      Result = "running"
	Interrupted  Result = "interrupted"
	Unconfirmed  Result = "unconfirmed"
	Applied      Result = "applied"
	Failed       Result = "failed"
	RolledBack   Result = "rolled back"
	PartlyUndone Result = "partly undone"
	Undone       Result = "undone"
)

// InEffect reports whether any part of the change may still be on the host.
func (r Result) InEffect() bool { return r != RolledBack && r != Undone }

// Unfinished reports whether the change has stopped halfway.
func (r Result) Unfinished() bool { return r == Failed || r == Interrupted }

// WentWrong reports whether the change has failed, was rolled back, or could not be undone completely.
func (r Result) WentWrong() bool { return r.Unfinished() || r == RolledBack || r == PartlyUndone }

// UndoneByHand is the reason recorded for a rollback that the user requested with keel undo.
const UndoneByHand = "keel undo was run"

// HidesOutput reports whether errors about this document must not quote a command or the log of a unit.
func (d *Document) HidesOutput() bool { return d.Sensitive || d.QuietUnits }

// Verifier returns the systemd.Verifier for the document's units after an undo or a rollback. Its errors
// quote only the logs of d.Units, because the log of another unit could reveal another document's Secrets.
func (d *Document) Verifier() systemd.Verifier {
	return systemd.Verifier{
		Window:    max(d.Window, time.Second),
		Sensitive: func(unit string) bool { return d.HidesOutput() || !d.Units.Has(unit) },
	}
}

// NoteRollback sets the result of a rollback, and what that has left on the host.
func (d *Document) NoteRollback(result Result, left string) {
	d.Result = result
	d.Left = left

	if result == PartlyUndone { // the rollback itself may have left any unit down
		d.Stopped = d.Running
	}
}

// LeftDown returns the units that ran before the change, and that the change may have stopped.
func (d *Document) LeftDown() []string {
	if d.Result == Interrupted { // the end of the change was not recorded
		return d.Running
	}

	return d.Stopped
}

// State returns the result to show for the change. That is d.Result, except that an applied change is Unconfirmed while
// a watchdog may still roll it back.
func (d *Document) State() Result {
	if d.Watchdog != "" && d.Result == Applied {
		return Unconfirmed
	}

	return d.Result
}

// Problem returns the error text to show for this change: what a partial undo has left on the host,
// or otherwise d.Error.
func (d *Document) Problem() string {
	if d.Result == PartlyUndone && d.Left != "" {
		return d.Left
	}

	return d.Error
}

// Document returns the document with the given name, or nil.
func (e *Entry) Document(name string) *Document {
	for _, d := range e.Documents {
		if d.Name == name {
			return d
		}
	}

	return nil
}

// repairs reports whether the change in r only corrected drift, as opposed to applying a new
// version of its document.
func (e *Entry) repairs(r *host.UndoRecord) bool {
	d := e.Document(r.Document)
	return d != nil && d.Repair
}

// Follow classifies this change by comparing it with latest, the previous change of the same
// document, which has the given history number and may be nil. If both declare the same state, this
// change is a drift correction (d.Repair) when latest succeeded, and a retry (d.RetryOf) when
// latest stopped halfway.
func (d *Document) Follow(latest *Document, number int) {
	if latest == nil || d.Digest == "" || d.Digest != latest.Digest {
		return
	}

	switch {
	case latest.Result == Applied:
		d.Repair = true
	case latest.Result.Unfinished():
		d.Repair = latest.Repair
		d.RetryOf = cmp.Or(latest.RetryOf, number)
	}
}

// isRoutine reports whether this history entry contains only drift corrections, failed retries and
// rolled-back changes. Such entries have a separate retention limit; see Limits.
func (e *Entry) isRoutine() bool {
	return !slices.ContainsFunc(e.Documents, func(d *Document) bool {
		failedAgain := d.RetryOf != 0 && d.Result != Applied
		return !d.Repair && !failedAgain && d.Result != RolledBack
	})
}

// DocumentsOf decodes the document descriptions that are embedded in an undo log, to tell which
// documents made its changes. Their Result is not set. A document that cannot be decoded is
// returned with only its name, and is assumed to contain secrets.
func DocumentsOf(records []*host.UndoRecord) (all []*Document) {
	for _, r := range records {
		if r.Source == nil {
			continue
		}

		d := new(Document)
		if json.Unmarshal(r.Source, d) != nil {
			d = &Document{Name: r.Document, Sensitive: true}
		}

		all = append(all, d)
	}

	return all
}
