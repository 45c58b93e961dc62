package manager

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

// backoff returns the limits for starts of a jail, and for attempts to delete one.
func backoff() drift.Backoff {
	return drift.Backoff{Min: time.Second, Max: 5 * time.Minute, Reset: time.Minute}
}

// A target is one jail with a record, for the drift engine. Only the holder of its worker's lock
// uses it.
type target struct {
	*Options

	host       *hostCache
	registry   *registry
	hostsFiles *hostsFiles
	workers    *workerPool
	rec        Record

	// The rest is not stored. A new agent begins without it.
	run      runState
	stopping stopProgress
	history  history
	copying  *backgroundCopy // of its trial, or nil
	backoff  drift.BackoffState
	seen     observation // the last one
	lastErr  error       // of the last run that did more than wait

	managedSince time.Time
	dnsWarning   string // from when the jail was created

	// successorErr is why a replacement was abandoned after the jail had stopped. It prevents another
	// attempt until the next request.
	successorErr error

	observing sync.Mutex // Observe may be called concurrently, and updates seen, history and backoff
}

// runState is reset for each run.
type runState struct {
	shutdown   bool                  // see Manager.Shutdown
	evicted    bool                  // one of its volumes is being restored
	regular    bool                  // the run is part of a regular pass, and has not found anything to change
	watch      *watch                // from the previous run, or nil
	beforeStep func(context.Context) // if set, is called before each step

	unfinished  bool     // the last step was added by plan.advance
	pulling     string   // the progress of the image pull
	refused     bool     // see plan.awaitVolume
	noBaseImage bool     // the base image has not been imported
	obstacle    obstacle // the dependency that the jail or its successor waits for
}

// stopProgress is how far the jail has come in being stopped or torn down.
type stopProgress struct {
	signalled   time.Time      // when the stop signal was sent; zero after a start
	grace       apijail.Period // replaces that of the spec, unless it is empty
	rootRetired bool           // the root is left to the collector
}

// idPrefix is the prefix of a target's ID.
const idPrefix = "jail/"

func targetID(name string) string { return idPrefix + name }

func (t *target) name() string { return t.rec.name() }

func (t *target) ID() string { return targetID(t.name()) }

// Forget drops the cached listing of the host.
func (t *target) Forget() { t.host.forget() }

// halted reports whether the jail must not run.
func (t *target) halted() bool {
	return t.rec.Phase.keepsStopped() || t.run.shutdown || t.run.evicted || t.rec.Trial.is(Reverting)
}

// tearsDown reports whether the jail is being removed from the host.
func (t *target) tearsDown() bool { return t.rec.Phase.tearsDown() }

// hasFinished reports whether the command was seen to exit by itself, and the restart policy
// leaves it so.
func (t *target) hasFinished() bool {
	byItself := exited(t.history.Running) && t.stopping.signalled.IsZero()

	return t.rec.Phase == Started && byItself && t.rec.staysStopped(t.history.Exit)
}

// hasHadItsRun reports whether a one-off command has ended for any reason, such as a reboot. To repeat an import
// or a payment is for the operator to decide.
func (t *target) hasHadItsRun() bool {
	return isOneOff(t.rec.Spec) && t.rec.Phase == Started && !t.seen.command.alive
}

func isOneOff(j *apijail.Jail) bool { return j.Metadata.Labels[apijail.OneOffLabel] != "" }

func (t *target) link() driver.Link { return linkOf(t.Node, &t.rec) }

func (t *target) rootDataset() string { return rootDataset(t.Pool, t.rec.rootName()) }

func (t *target) rootPath() string {
	return t.Driver.Datasets.Path(t.rootDataset())
}

func (t *target) mounts() rootMounts {
	return rootMounts{Driver: &t.Driver, Pool: t.Pool, Allowed: t.Allowed, Jail: t.rec.Spec, Path: t.rootPath()}
}

// lastLines returns the end of the output, unless the command may have printed a secret.
func (t *target) lastLines() string {
	if t.LastLines == nil || t.rec.HadSecrets || t.rec.Spec.Spec.Sensitive() {
		return ""
	}
	return t.LastLines(driver.JailName(t.name()))
}

// ran records the result of a run, and returns its error in terms of the jail.
func (t *target) ran(r drift.Result) error {
	// The engine reports what still differs after successful steps as an error.
	waiting := errors.As(r.Err, new(*drift.Wait))
	stepsSucceeded := r.Changed && !slices.ContainsFunc(r.Steps, drift.Outcome.Failed)
	stillDiffers := r.Err != nil && !waiting && stepsSucceeded && r.Last().Count(drift.Unreadable) == 0
	exitedAtOnce := exited(t.history.Running) && t.history.lastExit != nil && !t.tearsDown()

	switch {
	case stillDiffers && t.run.unfinished:
		t.lastErr = nil
		return &drift.Wait{Until: t.Now(), Reason: "the change continues in the next run"}

	case stillDiffers && exitedAtOnce:
		t.lastErr = nil
		return fmt.Errorf("%s (see keel logs %s)", t.history.lastExit, t.name())

	case !waiting:
		t.lastErr = r.Err

	case t.run.pulling != "" || t.run.obstacle.reason != "" || r.Changed:
		t.lastErr = nil
	}

	return r.Err
}

// save replaces the record of the jail, on disk first. Every change of the phase passes here, except
// for the last one in remove.
func (t *target) save(ctx context.Context, next Record) error {
	if !t.rec.Phase.canBecome(next.Phase) {
		return fmt.Errorf("internal error: jail %s cannot go from %s to %s", t.name(), t.rec.Phase, next.Phase)
	}

	if err := t.Store.Save(ctx, &next); err != nil {
		return err
	}

	t.rec = next

	return nil
}

// remove removes the record of a jail of which nothing else is left.
func (t *target) remove() error {
	if err := t.Store.Remove(t.name()); err != nil {
		return err
	}

	t.rec = t.rec.in(deleted)

	return nil
}

// skipBackoff cancels the current backoff.
func (t *target) skipBackoff() { t.backoff.Until = time.Time{} }
