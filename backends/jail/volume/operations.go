package volume

import (
	"time"
)

// guards is a set of reasons to refuse an operation on a volume.
type guards uint8

const (
	// declared: a jail declares the volume, or may do so. While an operation heeds this, no such jail is admitted.
	declared guards = 1 << iota

	// claimed: another operation has the volume. One that ignores this keeps no other off the volume either.
	claimed

	// onTrial: an update may have to restore the volume.
	onTrial

	// fenced: this copy is part of a move, which may have sent its content already, and may delete it.
	fenced
)

// An operation is something that is done to volumes. Every guard refuses it, unless it says otherwise.
type operation struct {
	activity string // completes "volume data is busy with"
	ignores  guards

	// awaits are the guards that get up to timeout to clear. The others refuse at once.
	awaits  guards
	timeout time.Duration

	// onlySnapshot is set if it touches nothing but this snapshot. A trial that has another one allows that,
	// because it may need the space.
	onlySnapshot string

	// excludesBackups also claims the backupSlot of each volume.
	excludesBackups bool
}

func (o operation) heeds(guard guards) bool { return o.ignores&guard == 0 }

const (
	// moveClaimTimeout lets a move wait for a short operation, such as the snapshot of a backup.
	moveClaimTimeout = 30 * time.Second

	// trialClaimTimeout is shorter, because the jail is down meanwhile.
	trialClaimTimeout = 10 * time.Second
)

// reading leaves the content as it is, so it harms neither a jail nor a move.
func reading(activity string) operation {
	return operation{activity: activity, ignores: declared | fenced}
}

// backingUp must not store an obsolete copy as the latest backup.
func backingUp() operation {
	return operation{activity: "a backup", ignores: declared}
}

// replacing evicts the jails for as long as it needs to.
func replacing(activity string) operation {
	return operation{activity: activity, ignores: declared}
}

// recovering is the way out of a failed move, and serves a jail whose volume is lost. See restoration.checkUnused.
// A trial cannot need a volume that does not exist, but may wait for it.
func recovering(exists bool) operation {
	if !exists {
		return operation{activity: "a recovery", ignores: declared | fenced | onTrial}
	}

	return operation{activity: "a recovery", ignores: declared | fenced}
}

// loading completes a recovery, before anything else happens to the jail.
func loading() operation {
	return operation{activity: "a recovery", ignores: declared | onTrial, awaits: claimed, timeout: moveClaimTimeout}
}

// choosing changes no content.
func choosing() operation {
	return operation{activity: "its choice", ignores: declared | fenced | onTrial, awaits: claimed, timeout: moveClaimTimeout}
}

// creating leaves an existing volume as it is.
func creating() operation {
	return operation{activity: "its creation", ignores: declared | fenced | onTrial, awaits: claimed, timeout: trialClaimTimeout}
}

func removingSnapshot(name string) operation {
	return operation{activity: "the removal of a snapshot", ignores: declared | fenced, onlySnapshot: name}
}

// deleting is also how a move or an operator removes a fenced copy. It gives a backup a moment to end.
func deleting() operation {
	return operation{activity: "its deletion", ignores: fenced, excludesBackups: true, awaits: claimed, timeout: trialClaimTimeout}
}

// handingOver changes no content. It heeds declared, because a jail must never have a volume of the other owner.
func handingOver() operation {
	return operation{activity: "a change of its owner", awaits: claimed, timeout: trialClaimTimeout}
}

// updating is the trial itself.
func updating() operation {
	return operation{activity: "an update", ignores: declared | onTrial, awaits: claimed, timeout: trialClaimTimeout}
}

// sending begins while the jails run, and may be repeated behind its fence.
func sending() operation {
	return operation{activity: "a move", ignores: declared | fenced, awaits: claimed | onTrial, timeout: moveClaimTimeout}
}

// receiving may find the fence of its earlier attempt.
func receiving() operation {
	return operation{activity: "a move", ignores: fenced, awaits: claimed, timeout: moveClaimTimeout}
}

// fencing happens while sending has the volume, as soon as the jails have gone.
func fencing() operation {
	return operation{ignores: claimed | fenced, awaits: declared, timeout: evictionTimeout}
}

// unfencing changes no content, and must not wait for a long export while the jails are down.
func unfencing() operation {
	return operation{ignores: declared | claimed | fenced}
}
