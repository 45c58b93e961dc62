package packages

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/wait"
)

// Ensure installs, upgrades, downgrades or removes the packages, and sets their holds. It queries their state again
// after each action. Refreshing the package lists is not reported as a change.
func (h Handler) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	j := &job{call: c}
	j.client, err = h.client(ctx, c.Request)
	if err != nil {
		return false, err
	}

	j.call.Query = c.Run // another program may have changed packages since the last query
	if j.want.upgrade != nil {
		return j.ensureUpgrade(ctx)
	}

	if err := j.observe(ctx); err != nil {
		return false, err
	}

	record := j.undoRecord()
	if err := c.Record(ctx, record); err != nil {
		return false, err
	}

	if err := j.preserveRewritten(ctx); err != nil {
		return false, err
	}

	before := j.found
	err = j.run(ctx)

	sameState := func(a, b packageState) bool { return reflect.DeepEqual(a.State, b.State) }
	changed = j.stateUnknown || j.restored || !slices.EqualFunc(before, j.found, sameState)

	if !changed {
		record.Void = true
		err = joinErrors(err, c.Record(ctx, record))
	}

	return changed, err
}

// A job holds the state of one call of Ensure.
type job struct {
	client
	call         handler.Call
	found        []packageState // never empty
	stateUnknown bool           // the state after the last action is unknown
	refreshed    bool
	restored     bool             // a failed transaction was taken back, and may have restarted services
	unreachable  string           // a repository that an upgrade could not refresh
	fixes        host.Transaction // the security updates that an upgrade has set out to install
	marked       bool             // change has already been repeated to mark packages as manually installed
}

func (j *job) run(ctx context.Context) error {
	if j.found[0].stale {
		if err := j.refresh(ctx); err != nil {
			return err
		}
	}

	held := j.selection(Hold, func(state packageState) bool { return state.Held }).names()
	err := j.change(ctx)

	hold := j.want.hold
	if hold == nil {
		return err
	}

	// Set the declared hold. After an error, do so only for the packages that were held before, because the change may
	// have released them.
	action := Unhold
	if *hold {
		action = Hold
	}

	wrong := func(f packageState) bool {
		wanted := err == nil || slices.Contains(held, f.pin.name)
		return f.Present && f.Held != *hold && wanted
	}

	if change := j.selection(action, wrong); change.Items != nil {
		err = joinErrors(err, j.do(ctx, change))
	}

	if left := j.selection(action, wrong).names(); err == nil && left != nil {
		err = fmt.Errorf("%s package %s: the package manager reports no error, but the command had no effect",
			action, handler.Listed(left))
	}

	return err
}

// selection returns a Change that applies action a, such as Remove, to each declared package for
// which match returns true.
func (j *job) selection(a Action, match func(packageState) bool) Change {
	change := Change{Action: a}
	for _, f := range j.found {
		if match(f) {
			change.Items = append(change.Items, Item{Name: f.pin.name, Current: f.Package})
		}
	}

	return change
}

func unmet(state packageState) bool { return !state.met() }

func blocked(state packageState) bool { return state.Held && !state.met() }

// checkHolds returns an error if a package that must change is held, and the parameter "hold" is not set. Someone else
// has then placed the hold, and Keel must not release it.
func (c client) checkHolds(found []packageState) error {
	if i := slices.IndexFunc(found, blocked); i >= 0 && c.want.hold == nil {
		return fmt.Errorf(
			"package %s is held at %s: set the parameter hold, so that Keel may change the package and knows whether to hold it afterwards",
			found[i].pin.name, cmp.Or(found[i].Version, "a version that is not installed"))
	}

	return nil
}

// transaction returns the installation or removal that brings all packages to their declared state.
// It does not set or release holds (version locks).
func (j *job) transaction(ctx context.Context) (Change, error) {
	if j.want.absent {
		return j.selection(Remove, unmet), nil
	}

	change := Change{Action: Install}
	refreshed := j.refreshed
	for _, f := range j.found {
		version, err := j.choose(ctx, f)
		item := Item{Name: f.pin.name, Version: version, Current: f.Package, IsAny: !f.Present && f.pin.version == ""}

		switch {
		case err != nil:
			return change, err
		case j.refreshed != refreshed && change.Items != nil:
			return j.transaction(ctx) // start again, because the earlier versions came from the old index
		case !f.met():
			change.Items = append(change.Items, item)
			refreshed = j.refreshed
		case f.pin.version != "":
			change.Keep = append(change.Keep, item)
		}
	}

	return change, nil
}

// change installs, upgrades or removes packages as declared. It first repairs an interrupted run of
// the package manager, and releases the holds (version locks) that are in the way. Setting holds is
// left to the caller.
func (j *job) change(ctx context.Context) error {
	if !slices.ContainsFunc(j.found, unmet) {
		return nil
	}

	if err := j.checkHolds(j.found); err != nil {
		return err
	}

	// Continue after a failed repair, because the change may still succeed.
	repairErr := j.repair(ctx)
	if j.stateUnknown || mustWait(repairErr) {
		return repairErr
	}

	if !slices.ContainsFunc(j.found, unmet) {
		return repairErr
	}

	change, err := j.transaction(ctx)
	if err != nil {
		return err
	}

	if err := j.saveBaselines(ctx); err != nil {
		return err
	}

	if release := j.selection(Unhold, blocked); release.Items != nil {
		if err := j.do(ctx, release); err != nil {
			return err
		}
	}

	err = j.doReversibly(ctx, change)
	if downloadFailed(err) && !j.refreshed && !j.stateUnknown {
		// Mirrors delete superseded versions, which a stale index still lists.
		if refreshErr := j.refresh(ctx); refreshErr != nil {
			return joinErrors(err, refreshErr)
		}
		return j.change(ctx)
	}

	if err != nil {
		return err
	}

	// When apt changes the version of a package, the package remains marked as automatically installed. A second change
	// marks it as manually installed.
	stillAutomatic := slices.ContainsFunc(j.found, func(f packageState) bool { return f.Broken == dependency })
	if stillAutomatic && !j.want.absent && !j.marked {
		j.marked = true
		return j.change(ctx)
	}

	if i := slices.IndexFunc(j.found, unmet); i >= 0 {
		f := j.found[i]
		return fmt.Errorf("%s package %s: the package manager reports no error, but the version is %s, not %s",
			change.Action, f.pin.name, drift.Text(f.observed()), drift.Text(f.declared()))
	}

	if j.found[0].Interrupted != "" {
		return repairErr
	}

	return nil
}

// mustWait reports whether an error means that Keel should try again later, as when the package manager is locked.
func mustWait(err error) bool {
	_, ok := errors.AsType[*drift.Wait](err)
	return ok
}

// downloadError matches the messages with which apt, dnf, zypper and apk report that a package file is missing on the
// mirror. pacman is left out, because its lists cannot be refreshed without upgrading the whole system.
var downloadError = regexp.MustCompile(`(?i)failed to fetch|unable to fetch|error downloading packages|failed to download packages|no match for argument|unable to find a match|not found on medium|mentioned in index not found`)

func downloadFailed(err error) bool {
	exit, ok := errors.AsType[*command.ExitError](err)

	// If DNS is down, a refresh would fail too, and only double the wait.
	return ok && downloadError.MatchString(exit.Stderr) && !strings.Contains(exit.Stderr, "Temporary failure resolving")
}

// repair completes an interrupted run of the package manager.
func (j *job) repair(ctx context.Context) error {
	what := j.found[0].Interrupted
	if what == "" {
		return nil
	}

	err := j.do(ctx, Change{Action: Repair})
	if err == nil {
		j.call.Note("completed an interrupted run of the package manager first: " + what)
	}

	return err
}

// choose returns the version to install for a package. It prefers the installed version if that is acceptable, for
// example if only its configuration is incomplete. If the package lists offer no acceptable version, choose refreshes
// them once and looks again.
func (j *job) choose(ctx context.Context, state packageState) (string, error) {
	present := state.Present && state.newer == "" && state.pin.accepts(state.Version)
	if present && state.Broken != halfInstalled {
		return state.Version, nil
	}

	var refreshErr error
	for {
		offer, err := j.offer(ctx, state.pin.name)
		if err != nil {
			return "", err
		}
		if present && slices.Contains(offer.Versions, state.Version) {
			return state.Version, nil
		}
		if state.newer != "" && slices.Contains(offer.Versions, state.newer) { // it respects the priorities of repositories
			return state.newer, nil
		}
		if version, err := j.best(ctx, offer, state.pin); version != "" || err != nil {
			return version, err
		}

		if j.refreshed || refreshErr != nil {
			return "", joinErrors(refreshErr, state.pin.missing(offer))
		}

		refreshErr = j.refresh(ctx)
		if mustWait(refreshErr) {
			return "", refreshErr
		}
	}
}

func (j *job) offer(ctx context.Context, name string) (Offer, error) {
	return j.Offer(ctx, j.patientRequest(), name)
}

// best is Offer.best, but lets the package manager choose if a pin accepts several versions.
func (j *job) best(ctx context.Context, offer Offer, p pin) (string, error) {
	accepted := slices.DeleteFunc(slices.Clone(offer.Versions), func(version string) bool { return !p.accepts(version) })

	chooser, ok := j.Tool.(versionChooser)
	if !ok || p.version == "" || len(accepted) < 2 {
		return offer.best(p), nil
	}

	preferred, err := chooser.prefer(ctx, j.patientRequest(), p, accepted)

	return cmp.Or(preferred, offer.best(p)), err
}

// patientRequest returns a request whose queries wait for the package manager's lock.
func (j *job) patientRequest() handler.Request {
	req := j.call.Request
	req.Query = retryingRunner{client: j.client, files: req.Files, next: req.Query}

	return req
}

// missing returns the error for a package or version that the package lists do not offer.
func (p pin) missing(o Offer) error {
	name := p.name
	switch {
	case len(o.Versions) > 0 && p.version == "":
		return fmt.Errorf(
			"name: the preferences of this machine allow no version of package %s: "+
				"change the package manager's preferences, or set the parameter version to one of %s",
			name, handler.Listed(o.Versions))
	case len(o.Versions) > 0:
		return fmt.Errorf("version: the package index has no version %s of package %s: use one of %s",
			p.version, name, handler.Listed(o.Versions))
	case len(o.Providers) > 0:
		return fmt.Errorf("name: %s is a virtual package: use one of %s", name, handler.Listed(o.Providers))
	}

	return fmt.Errorf("name: the package index has no package %s: correct the name, or add its repository", name)
}

// do runs one action, and then queries the state of the packages again, even if the action failed.
func (j *job) do(ctx context.Context, change Change) error {
	return joinErrors(j.act(ctx, change), j.observe(ctx))
}

func (j *job) act(ctx context.Context, change Change) error {
	activity := fmt.Sprintf("the package manager, to %s %s", change.Action, cmp.Or(handler.Listed(change.names()), "its index"))
	if change.Action == Refresh || change.Action == Install || change.Action == Upgrade {
		activity += "; this needs DNS and the mirrors"
	}
	defer wait.Announce(ctx, activity)()

	c := j.call
	c.Run = retryingRunner{client: j.client, files: c.Files, next: c.Run, action: change.Action}
	c.Query = c.Run

	return j.Do(ctx, c, change)
}

func (j *job) observe(ctx context.Context) error {
	found, err := j.client.observe(ctx, j.call.Request)
	j.stateUnknown = err != nil
	if !j.stateUnknown {
		j.found = found
	}

	return err
}

// joinErrors joins two errors on one line.
func joinErrors(a, b error) error {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	return fmt.Errorf("%w; %w", a, b)
}
