package release

import (
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/jailapi"
)

// successors is the table of the states of a release, which is one change to all jails of an application. It returns
// those that may follow a state. A release begins in Storing, and only the agent changes its state. The manager judges
// each jail, by the table of record.Stage, and the release reacts to the record.Failure that the manager stores. The
// release also counts a jail as failed if it cannot start, or if its dependency has failed.
//
// A release is automatic if a failure may roll it back, which is the default for an application that exists already.
// Any other release is only rolled back when an operator asks. A changed jail is guarded if it worked before, and has
// not opted out.
//
// The client stores the services in the order of their dependencies, and waits for each step. So Storing lasts until it
// has stored the last service that changes, and earlier ones may serve their new versions meanwhile. Only in Storing
// does the client matter: without it, an automatic release is rolled back. Unlike one that has failed, it may be
// repeated. A restart of the agent ends the client's connection, and otherwise continues in the stored state.
//
// A second release takes over one that is Watching, and then returns to the versions before both.
func successors(state jailapi.ReleaseState) []jailapi.ReleaseState {
	switch state {
	case jailapi.ReleaseStoring:
		return []jailapi.ReleaseState{
			jailapi.ReleaseWatching,    // the client has stored everything
			jailapi.ReleaseKept,        // the same, if the release is not automatic
			jailapi.ReleaseRollingBack, // a guarded jail has failed, the client is gone, or an operator asks
		}

	case jailapi.ReleaseWatching:
		return []jailapi.ReleaseState{
			jailapi.ReleaseKept,        // the guarded jails have passed, and the sites answer or an unguarded jail is down
			jailapi.ReleaseRollingBack, // a guarded jail has failed, a site keeps failing, or an operator asks
		}

	case jailapi.ReleaseKept:
		return []jailapi.ReleaseState{
			jailapi.ReleaseRollingBack, // a guarded jail has failed in the stage record.Soaking, or an operator asks
		}

	// The jails and Ingresses return to their previous versions, except for jobs and jails that have opted out. A jail
	// with data returns only if it has failed its own trial, which has restored that data, or if an operator asks.
	// Otherwise it stays on the new version, as record.Stuck if that has failed. An operator's rollback runs the old
	// version on the present data, unless it also restores the snapshot that the release has taken.
	case jailapi.ReleaseRollingBack:
		return []jailapi.ReleaseState{
			jailapi.ReleaseRolledBack, // the attempt has ended, also if a jail stays, or its previous version fails too
		}

	case jailapi.ReleaseRolledBack:
		return []jailapi.ReleaseState{
			jailapi.ReleaseRollingBack, // an operator asks for the jails that have stayed
		}

	default:
		return nil
	}
}

// checkTransition returns an error if next is the same release as r, in a state that may not follow.
func (r release) checkTransition(next release) error {
	if next.Number != r.Number || next.State == r.State || slices.Contains(successors(r.State), next.State) {
		return nil
	}

	return fmt.Errorf("internal error: release %d of %s cannot go from %s to %s", r.Number, r.Application, r.State, next.State)
}

// isOpen reports whether this deployment is being rolled back, or is still being submitted with
// automatic rollback enabled. Nothing else should change the application's jails during that time.
func (r release) isOpen() bool {
	return r.State == jailapi.ReleaseRollingBack || (r.State == jailapi.ReleaseStoring && r.Automatic)
}

// rollingBack returns a copy of the release whose state says that it is being rolled back because of the given failure.
func (r release) rollingBack(failure string) release {
	r.State = jailapi.ReleaseRollingBack
	r.Failure = failure
	r.Rejected = true
	r.Acknowledged = false

	return r
}

// interrupted returns the state of a deployment after its client, such as keel compose up, has
// disconnected. A half-submitted deployment with automatic rollback is set to roll back, but is not
// marked as faulty, so it may be tried again. Any other deployment is returned unchanged.
func (r release) interrupted() release {
	if r.State != jailapi.ReleaseStoring || !r.Automatic {
		return r
	}

	r = r.rollingBack("keel compose up ended before it had stored all services")
	r.Rejected = false

	return r
}

// failedBy returns the release in the state RollingBack, because of the named jail.
func (r release) failedBy(name, cause string) release {
	r.Culprit = name

	return r.rollingBack(name + " has failed: " + cause)
}

func (r release) busy() error {
	if r.State == jailapi.ReleaseRollingBack {
		return jailapi.Conflict.Errorf("release %d of %s is being rolled back", r.Number, r.Application)
	}

	return jailapi.Conflict.Errorf("another command is storing release %d of %s", r.Number, r.Application)
}

// isUndecided reports whether the agent has yet to judge the release.
func (r release) isUndecided() bool {
	return r.Automatic && (r.State == jailapi.ReleaseStoring || r.State == jailapi.ReleaseWatching)
}

// completed returns the release after its client has stored all documents.
func (r release) completed() release {
	r.State = jailapi.ReleaseKept
	if r.Automatic {
		r.State = jailapi.ReleaseWatching
	}

	return r
}
