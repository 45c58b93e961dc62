// Package history stores the numbered changes that Keel has made to a host. Only root can read Dir:
//
//	index.json      the last number, and the paths that hold Secrets
//	N/entry.json    the Entry
//	N/records, …    its host.UndoLog
//
// An entry is written before its first change, and its process holds a lock on the directory until it ends.
package history

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
)

// An Entry is one numbered change in keel history: everything that one command, or one pass of an agent, has changed.
type Entry struct {
	Number  int       `json:"number"`
	Time    time.Time `json:"time"`
	User    string    `json:"user"`
	Command string    `json:"command"` // such as "keel apply"
	// Agent is set for a pass of an agent, whose documents only happen to run together.
	Agent bool `json:"agent,omitempty"`
	// Records is the length of its log, once it has ended.
	Records int `json:"records,omitempty"`
	// Live is set if the host was running, and not an image.
	Live bool `json:"live,omitempty"`
	// Undoes is the number of the change that this one reverts, or 0.
	Undoes int `json:"undoes,omitempty"`
	// Retries counts the later attempts that failed in the same way, and have no entry of their own.
	Retries int `json:"retries,omitempty"`

	Documents []*Document `json:"documents,omitempty"`
}

// A Document is the part of an Entry that concerns one NodeConfig, or one part of an instance spec. It holds the
// result, and what an undo needs, such as the units to restart.
type Document struct {
	Name   string `json:"name"`
	Source string `json:"source,omitempty"` // such as its file
	// Digest is the same as long as it declares the same. It may depend on Secrets, so it is never shown.
	Digest string `json:"digest,omitempty"`
	// Sensitive is set if it has Secrets. Its texts and commands are then withheld.
	Sensitive bool `json:"sensitive,omitempty"`
	// Redacted is set if its files are shown without the values that look like secrets.
	Redacted bool `json:"redacted,omitempty"`
	// AllowLockout is set if it may end the administrators' access.
	AllowLockout bool `json:"allowLockout,omitempty"`
	// AffectsAccess is set if any change of it could keep them out, whichever files that concerns.
	AffectsAccess bool `json:"affectsAccess,omitempty"`

	// Units read its files, and are restarted or reloaded after an undo or a rollback.
	Units restart.Units `json:"units,omitzero"`
	// Running are the units that ran before, with their full names. It is only set for rc.d, which cannot tell a service
	// that has failed from one that was stopped.
	Running []string `json:"running,omitempty"`
	// QuietUnits is set if their logs may quote the Secrets of another document.
	QuietUnits bool `json:"quietUnits,omitempty"`
	// Journals are the files in which it leaves unfinished work.
	Journals []string `json:"journals,omitempty"`
	// HealthChecks is set if the document has spec.rollout.
	HealthChecks *HealthChecks `json:"healthChecks,omitempty"`

	Result Result `json:"result,omitempty"`
	Error  string `json:"error,omitempty"`
	// Watchdog names the one that has yet to decide whether the change stays.
	Watchdog string `json:"watchdog,omitempty"`
	// Repair is set if the host had matched it before.
	Repair bool `json:"repair,omitempty"`
	// RetryOf is the number of the unfinished change that this one continues, or 0.
	RetryOf int `json:"retryOf,omitempty"`
}

// HealthChecks holds the checks and timeouts from a document's spec.rollout. A change that fails them is rolled back.
type HealthChecks struct {
	// Checks are shell commands.
	Checks []string `json:"checks,omitempty"`
	// Required are the units that must stay up, if they are.
	Required []string `json:"required,omitempty"`

	MinReady         time.Duration `json:"minReady"`
	UnhealthyTimeout time.Duration `json:"unhealthyTimeout"`
	Deadline         time.Duration `json:"deadline"`

	// Paused and Drains keep a command from making the change.
	Paused bool `json:"paused,omitempty"`
	Drains bool `json:"drains,omitempty"`
}

// A Result is the state of a change as keel history shows it, such as "applied" or "rolled back".
type Result string

// The results.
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

// InEffect reports whether something of the change may still be on the host.
func (r Result) InEffect() bool { return r != RolledBack && r != Undone }

// Unfinished reports whether the change has stopped halfway.
func (r Result) Unfinished() bool { return r == Failed || r == Interrupted }

// WentWrong reports whether the change has failed, was rolled back, or could not be undone completely.
func (r Result) WentWrong() bool { return r.Unfinished() || r == RolledBack || r == PartlyUndone }

// UndoneByHand is the cause of a rollback that keel undo has asked for.
const UndoneByHand = "keel undo was run"

// HidesOutput reports whether errors must not quote a command or the log of a unit.
func (d *Document) HidesOutput() bool { return d.Sensitive || d.QuietUnits }

// State returns Result, or Unconfirmed while a watchdog may roll the change back.
func (d *Document) State() Result {
	if d.Watchdog != "" && d.Result == Applied {
		return Unconfirmed
	}

	return d.Result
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

// repairs reports whether one of its records has only corrected drift.
func (e *Entry) repairs(r *host.UndoRecord) bool {
	d := e.Document(r.Document)
	return d != nil && d.Repair
}

// Follow marks d as a repair or a retry, by comparing it with the previous change of the same document, which has the
// given number.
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

// isRoutine reports whether the entry only has repairs, retries that failed again, and what was rolled back.
func (e *Entry) isRoutine() bool {
	return !slices.ContainsFunc(e.Documents, func(d *Document) bool {
		failedAgain := d.RetryOf != 0 && d.Result != Applied
		return !d.Repair && !failedAgain && d.Result != RolledBack
	})
}

// DocumentsOf returns the documents that records describe, as they were known before their changes.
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
