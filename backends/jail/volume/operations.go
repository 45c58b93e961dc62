package volume

import (
	"time"
)

// guards is a set of reasons to refuse an operation on a volume.
type guards uint8

const (
	// declared: a jail declares the volume, or an unreadable jail record may declare it. While an operation that heeds
	// this guard is running, no jail that declares the volume is admitted.
	declared guards = 1 << iota

	// claimed: another operation has claimed the volume. An operation that ignores this guard takes no claim itself, so
	// it does not block other operations either.
	claimed

	// onTrial: an update trial may have to restore the volume.
	onTrial

	// fenced: this copy is part of a move. The move may already have sent the content, and may delete the copy.
	fenced
)

// An operation describes one kind of work on volumes for Guard.acquire. A guard is a reason to refuse the work, such as
// a jail that declares the volume. All guards apply, except for those in the ignores field. The functions below return
// the operations, and explain why each may ignore a guard.
type operation struct {
	activity string // completes "volume data is busy with"
	ignores  guards

	// awaits lists the guards for which acquire waits up to timeout. The other guards refuse the operation immediately.
	awaits  guards
	timeout time.Duration

	// onlySnapshot is the name of a snapshot, if the operation touches nothing else. A trial that relies on a different
	// snapshot allows the operation, because the trial may need the freed space.
	onlySnapshot string

	// excludesBackups makes the operation also claim the backupSlot of each volume, so that no backup runs meanwhile.
	excludesBackups bool
}

func (o operation) heeds(guard guards) bool { return o.ignores&guard == 0 }

const (
	// moveClaimTimeout lets a move wait for a short operation, such as the snapshot of a backup.
	moveClaimTimeout = 30 * time.Second

	// trialClaimTimeout is shorter than moveClaimTimeout, because the jail is down while a trial waits.
	trialClaimTimeout = 10 * time.Second
)

// reading is an operation that does not change the content, such as an export. It cannot harm a jail or a move.
func reading(activity string) operation {
	return operation{activity: activity, ignores: declared | fenced}
}

// beforeRelease is the operation that takes the snapshot before an unattended update. It waits if a short operation
// holds the volumes, such as the snapshot of a backup. Giving up would delay the update by a day.
func beforeRelease() operation {
	return operation{activity: "a snapshot", ignores: declared | fenced, awaits: claimed, timeout: moveClaimTimeout}
}

// backingUp is the start of a backup. Unlike a plain read, it is refused on a copy that a move to another node has
// locked (fenced), so that an obsolete copy cannot become the latest backup.
func backingUp() operation {
	return operation{activity: "a backup", ignores: declared}
}

// replacing is an operation that replaces the content, such as a restore. It is allowed while jails declare the volume,
// because it stops the jails itself for as long as necessary.
func replacing(activity string) operation {
	return operation{activity: activity, ignores: declared}
}

// recovering is a restore that gives the volume a new identity. It is allowed on a copy that a move has locked
// (fenced), because it is the way out of a failed move. It is allowed while jails declare the volume, because it serves
// a jail whose volume is lost; restoration.checkUnused protects the other jails. If the volume is missing, it is also
// allowed during an update trial. The trial has nothing to restore there, but may be waiting for the volume.
func recovering(exists bool) operation {
	if !exists {
		return operation{activity: "a recovery", ignores: declared | fenced | onTrial}
	}

	return operation{activity: "a recovery", ignores: declared | fenced}
}

// loading restores a backup that a recovery has deferred to the jail's first start. It is allowed while the jail
// declares the volume, and during an update trial, because it has to complete before anything else happens to the jail.
func loading() operation {
	return operation{activity: "a recovery", ignores: declared | onTrial, awaits: claimed, timeout: moveClaimTimeout}
}

// choosing is the operation that makes this host's copy of a volume the one that jails must use. It changes no content,
// so it is only refused while another operation holds the volume.
func choosing() operation {
	return operation{
		activity: "a promotion to primary",
		ignores:  declared | fenced | onTrial,
		awaits:   claimed,
		timeout:  moveClaimTimeout,
	}
}

// creating creates a volume for a jail. It never changes an existing volume, so it is only refused while another
// operation holds the volume.
func creating() operation {
	return operation{activity: "its creation", ignores: declared | fenced | onTrial, awaits: claimed, timeout: trialClaimTimeout}
}

func removingSnapshot(name string) operation {
	return operation{activity: "the removal of a snapshot", ignores: declared | fenced, onlySnapshot: name}
}

// deleting deletes a volume. It is allowed on a copy that a move has locked (fenced), because this is also how a move
// or an operator removes such a copy. It waits briefly for a running backup to end.
func deleting() operation {
	return operation{activity: "its deletion", ignores: fenced, excludesBackups: true, awaits: claimed, timeout: trialClaimTimeout}
}

// handingOver changes the owner of a volume from the host to the cluster, or back. It changes no content, but is
// refused while a jail declares the volume, because a jail must never use a volume of the other owner.
func handingOver() operation {
	return operation{activity: "a change of its owner", awaits: claimed, timeout: trialClaimTimeout}
}

// updating takes or restores the snapshot of an update trial. It is allowed during the trial, because it is part of
// that trial.
func updating() operation {
	return operation{activity: "an update", ignores: declared | onTrial, awaits: claimed, timeout: trialClaimTimeout}
}

// sending is the operation that sends a volume to another node in a move. It is allowed while jails declare the volume,
// because it begins while they still run. It is allowed on a copy that the move has locked (fenced), because it may be
// repeated after that point.
func sending() operation {
	return operation{activity: "a move", ignores: declared | fenced, awaits: claimed | onTrial, timeout: moveClaimTimeout}
}

// receiving is the operation that receives a volume from another node. It is allowed on a copy that a move has locked
// (fenced), because an earlier attempt may have left that lock.
func receiving() operation {
	return operation{activity: "a move", ignores: fenced, awaits: claimed, timeout: moveClaimTimeout}
}

// fencing is the operation that locks (fences) a departing volume against use by jails, as soon as its jails are gone.
// It is allowed while another operation holds the volume, because the move is still sending the volume at that time.
func fencing() operation {
	return operation{ignores: claimed | fenced, awaits: declared, timeout: evictionTimeout}
}

// unfencing is the operation that lets jails use a volume again after a move has locked (fenced) it. It changes no
// content. It is allowed while another operation holds the volume, because it must not wait for a long export while the
// jails are down.
func unfencing() operation {
	return operation{ignores: declared | claimed | fenced}
}
