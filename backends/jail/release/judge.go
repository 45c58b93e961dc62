package release

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/backends/jail/record"
)

const (
	// patience is how long a jail may be in trouble that can pass, such as a dependency that has crashed. It covers five
	// restarts.
	patience = 30 * time.Second

	// sitePatience is how long the sites may fail after the changed jails have passed.
	sitePatience = apijail.DefaultProgressDeadlineSeconds * time.Second
)

// afterFailure returns the release in the state RollingBack if one of its guarded jails has recorded the failure of the
// version that the release has stored. Otherwise it returns the release unchanged.
func (r release) afterFailure(m *manager.Manager) release {
	if !r.Automatic || r.State.IsUndone() {
		return r
	}

	for _, name := range r.changedJails() {
		jail, _ := m.Jail(name)

		for _, rec := range jail.Record.WithNext() {
			failure := rec.Failure
			if !r.Changes[name].isGuarded() || !r.hasStored(name, failure.Release, failure.Hash) {
				continue
			}

			isLeftOut := func(volume string) bool { return !slices.Contains(failure.Restored, volume) }
			r.DataRestored = len(failure.Restored) > 0 && !slices.ContainsFunc(r.Volumes, isLeftOut)

			r = r.failedBy(name, failure.Cause)
			r.Rejected = failure.Cause != record.TrialInterrupted

			return r
		}
	}

	return r
}

// A judge decides whether one automatic release is kept or rolled back. The manager judges the version in each jail. The
// judge adds what no single jail can see: a version that cannot even start, and a site that no longer answers.
//
// It stores nothing. After a restart of the agent, a new judge comes to the same verdict, and only its clocks start over.
type judge struct {
	manager *manager.Manager
	number  int // of the release

	troubled map[string]time.Time // by jail: when its trouble began
	waits    map[string]longWait  // by jail

	// The results of the last examination.
	waiting    string // see jailapi.Release.Waiting
	skipsSites bool   // a changed jail is down for a reason that must not roll the release back

	// The results of the last visit to the sites.
	siteFailure string
	failingFrom time.Time
}

// A longWait is a wait that the manager does not limit, such as for a job.
type longWait struct {
	cause string
	since time.Time
}

func newJudge(m *manager.Manager, number int) *judge {
	return &judge{manager: m, number: number, troubled: map[string]time.Time{}, waits: map[string]longWait{}}
}

// An outcome says how far the new version of one jail has got.
type outcome int

const (
	passed   outcome = iota // the version works, or the release is no longer responsible for the jail
	watched                 // the manager is going to decide
	waiting                 // the version is on its way, but has no deadline
	troubled                // the version fails unless this passes soon
	failed                  // the version cannot start
	down                    // an operator has stopped the jail, or its failure has been dealt with
)

// examine returns the release in the state RollingBack if a guarded jail cannot get its new version to work. Otherwise
// it returns the release unchanged, and notes what the release is waiting for.
func (j *judge) examine(r release, now time.Time) release {
	j.waiting = ""
	j.skipsSites = false

	if j.manager.IsShuttingDown() {
		j.waiting = "the host is shutting down"

		return r
	}

	for _, name := range r.changedJails() {
		jail, _ := j.manager.Jail(name)
		cause := cmp.Or(jail.Status.Cause(), "the new version is being monitored")

		switch result := j.afterPatience(jail, j.outcomeOf(jail, r.Changes[name], r), now); {
		case result == passed:
		case result == failed && r.Changes[name].isGuarded():
			return r.failedBy(name, document.Printable(cause))
		case result == failed, result == down:
			j.skipsSites = true
		case j.waiting == "":
			j.waiting = name + ": " + cause
		}
	}

	return r
}

func (j *judge) outcomeOf(jail manager.Jail, change jailChange, r release) outcome {
	rec := jail.Record
	status := jail.Status

	// A firewall that blocks the published ports of a running version has blocked those of the previous one too.
	cannotStart := status.Blocked && (!status.Running || rec.Next != nil)

	// A guarded jail that has only changed in place is not to blame for what its unchanged command does.
	isAccountable := !change.isGuarded() || change.Previous == nil || change.NewImage != ""
	hasCrashed := status.Phase == jailapi.BackOff || status.Unhealthy

	switch {
	case rec.Spec == nil || rec.Latest().Hash() != change.Version:
		return passed
	case rec.StoppedByOperator() && change.WasStopped:
		return passed
	case rec.StoppedByOperator(), rec.Next == nil && rec.Update.Stage == record.Stuck:
		return down
	case cannotStart, status.Waiting && j.needsFailedJob(rec.Latest(), r):
		return failed
	case status.Waiting && status.Progressing:
		return waiting
	case status.Waiting:
		return troubled
	case status.Progressing, status.Monitoring, status.Phase == jailapi.Unknown && status.LastError == "":
		return watched
	case rec.Next != nil, rec.Update.IsTrial():
		return troubled
	case rec.Update.Stage != record.Trusted, !isAccountable, change.IsJob:
		return passed
	case hasCrashed:
		return troubled
	case status.Running && !status.Ready && !status.Blocked:
		return waiting
	default:
		return passed
	}
}

// needsFailedJob reports whether a jail waits for a job that the release has changed, and that has failed for good.
func (j *judge) needsFailedJob(rec record.Record, r release) bool {
	return slices.ContainsFunc(rec.Spec.Spec.DependsOn, func(dependency apijail.Dependency) bool {
		jail, _ := j.manager.Jail(dependency.Name)
		job := jail.Record

		hasEnded := job.Phase == record.Finished && job.Next == nil && r.hasStored(dependency.Name, job.Release, job.Hash())

		return hasEnded && !job.HasReached(dependency.Awaits(), false)
	})
}

// afterPatience turns trouble, or a wait, that has lasted too long into a failure.
func (j *judge) afterPatience(jail manager.Jail, result outcome, now time.Time) outcome {
	name := jail.Status.Name

	// A dependency that keeps crashing is on its way in between, so a short wait does not end the trouble.
	isOver := result == passed || result == watched || (result == waiting && now.Sub(j.troubled[name]) > sitePatience)
	if isOver {
		delete(j.troubled, name)
	}

	switch result {
	case troubled:
		j.troubled[name] = cmp.Or(j.troubled[name], now)

		if now.Sub(j.troubled[name]) > patience {
			return failed
		}

	case waiting:
		if cause := jail.Status.Cause(); j.waits[name].cause != cause || j.waits[name].since.IsZero() {
			j.waits[name] = longWait{cause: cause, since: now}
		}

		if waited := now.Sub(j.waits[name].since); waited > apijail.MigrationTime && waited > j.longestWait(jail.Record) {
			return failed
		}

	default:
	}

	return result
}

// longestWait returns how long a jail may wait for the same thing. It is longer than any jail of the application may
// take to start, so that such a jail fails first, with the better explanation.
//
// A jail that waits for a running job therefore gets 30 minutes plus the longest deadline of any jail.
func (j *judge) longestWait(rec record.Record) time.Duration {
	var longest time.Duration

	for _, member := range membersOf(j.manager, rec.Spec.Metadata.Application()) {
		deadline, minReady := member.Record.Latest().TrialTimes()
		longest = max(longest, deadline+minReady)
	}

	return apijail.MigrationTime + longest
}

// awaitsSites reports whether only the sites keep the release from passing.
func (j *judge) awaitsSites(r release) bool {
	return r.State == jailapi.ReleaseWatching && j.waiting == ""
}

// afterVisit returns the release after the judge has got the given failures from its sites.
func (j *judge) afterVisit(r release, failures []string, now time.Time) release {
	j.siteFailure = document.Printable(strings.Join(failures, "; "))
	j.failingFrom = cmp.Or(j.failingFrom, now)

	switch {
	case len(failures) == 0, j.skipsSites:
		r.State = jailapi.ReleaseKept
	case now.Sub(j.failingFrom) >= sitePatience:
		return r.rollingBack(j.siteFailure)
	}

	return r
}

// describe returns the value of jailapi.Release.Waiting.
func (j *judge) describe(r release) string {
	if j.awaitsSites(r) {
		return cmp.Or(j.siteFailure, "checking the sites")
	}

	return j.waiting
}
