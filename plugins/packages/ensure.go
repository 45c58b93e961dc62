package packages

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// Ensure installs, changes or removes the package. It inspects the result of each action.
// Refreshing the lists is not a change.
func (h Handler) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	j := &job{call: c}
	if j.client, err = h.client(ctx, c.Request); err != nil {
		return false, err
	}
	j.call.Query = c.Run // another program may have changed packages since the last query
	if err := j.observe(ctx); err != nil {
		return false, err
	}
	before := j.found.State
	err = j.run(ctx)
	return j.stateUnknown || !reflect.DeepEqual(before, j.found.State), err
}

// job is one Ensure.
type job struct {
	client
	call         handler.Call
	found        packageState
	stateUnknown bool // the state after the last action is unknown
	refreshed    bool
}

func (j *job) run(ctx context.Context) error {
	if j.found.stale {
		if err := j.refresh(ctx); err != nil {
			return err
		}
	}
	var err error
	held := j.found.Held
	if !j.found.met() {
		err = j.change(ctx)
	}
	// A package that was released for the change is held again, also after an error.
	hold := j.want.hold
	if hold == nil || !j.found.Present || j.found.Held == *hold || err != nil && !held {
		return err
	}
	action := map[bool]Action{true: Hold, false: Unhold}[*hold]
	err = joinErrors(err, j.do(ctx, action, ""))
	if err == nil && j.found.Held != *hold {
		err = fmt.Errorf("%s package %s: the package manager reports no error, but it has no effect", action, j.want.name)
	}
	return err
}

// change makes the package as wanted, apart from hold.
func (j *job) change(ctx context.Context) error {
	name := j.want.name
	if j.found.Held && j.want.hold == nil {
		return fmt.Errorf("package %s is held at %s: set the parameter hold, so that Keel may change the package and knows whether to hold it afterwards", name, cmp.Or(j.found.Version, "a version that is not installed"))
	}
	// If the repair fails, the change may still succeed.
	broken := j.repair(ctx)
	if wait := (*drift.Wait)(nil); j.stateUnknown || errors.As(broken, &wait) {
		return broken
	}
	if j.found.met() {
		return broken
	}
	action, version := Remove, ""
	if !j.want.absent {
		var err error
		if version, err = j.choose(ctx); err != nil {
			return err
		}
		action = Install
	}
	if j.found.Held {
		if err := j.do(ctx, Unhold, ""); err != nil {
			return err
		}
	}
	err := j.do(ctx, action, version)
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
	if !j.found.met() {
		return fmt.Errorf("%s package %s: the package manager reports no error, but the version is %s, not %s", action, name, drift.Text(j.found.observed()), drift.Text(j.found.declared()))
	}
	if j.found.Interrupted != "" {
		return broken
	}
	return nil
}

// downloadError matches how apt, dnf, zypper and apk report a package file that is missing
// on the mirror. pacman cannot refresh without a full upgrade.
var downloadError = regexp.MustCompile(`(?i)failed to fetch|unable to fetch|error downloading packages|failed to download packages|not found on medium|mentioned in index not found`)

func downloadFailed(err error) bool {
	exit, ok := errors.AsType[*command.ExitError](err)
	return ok && downloadError.MatchString(exit.Stderr)
}

// repair completes an interrupted run of the package manager.
func (j *job) repair(ctx context.Context) error {
	what := j.found.Interrupted
	if what == "" {
		return nil
	}
	err := j.do(ctx, Repair, "")
	if err == nil {
		j.call.Note("completed an interrupted run of the package manager first: " + what)
	}
	return err
}

// choose returns the version to install: the present one if only its installation is not
// complete. It refreshes the lists once if they lack it.
func (j *job) choose(ctx context.Context) (string, error) {
	present := j.found.Present && j.found.newer == "" && j.want.accepts(j.found.Version)
	if present && j.found.Broken != halfInstalled {
		return j.found.Version, nil
	}
	var refresh error
	for {
		offer, err := j.offer(ctx)
		if err != nil {
			return "", err
		}
		if present && slices.Contains(offer.Versions, j.found.Version) {
			return j.found.Version, nil
		}
		if offer.Candidate != "" && j.want.accepts(offer.Candidate) {
			return offer.Candidate, nil
		}
		if i := slices.IndexFunc(offer.Versions, j.want.accepts); i >= 0 && j.want.version != "" {
			return offer.Versions[i], nil
		}
		if j.refreshed || refresh != nil {
			return "", joinErrors(j.missing(offer), refresh)
		}
		refresh = j.refresh(ctx)
		if wait := (*drift.Wait)(nil); errors.As(refresh, &wait) {
			return "", refresh
		}
	}
}

func (j *job) offer(ctx context.Context) (Offer, error) {
	l := j.call.Request
	l.Query = retryingRunner{client: j.client, files: l.Files, next: l.Query}
	return j.Offer(ctx, l, j.want.name)
}

// missing returns the error for a package or version that the lists lack.
func (j *job) missing(o Offer) error {
	name := j.want.name
	switch {
	case len(o.Versions) > 0 && j.want.version == "":
		return fmt.Errorf("name: the preferences of this machine allow no version of package %s: change them, or set the parameter version to one of %s", name, handler.Listed(o.Versions))
	case len(o.Versions) > 0:
		return fmt.Errorf("version: the package index has no version %s of package %s: use one of %s", j.want.version, name, handler.Listed(o.Versions))
	case len(o.Providers) > 0:
		return fmt.Errorf("name: %s is a virtual package: use one of %s", name, handler.Listed(o.Providers))
	}
	return fmt.Errorf("name: the package index has no package %s: correct the name, or add its repository", name)
}

// do runs one action and inspects the result.
func (j *job) do(ctx context.Context, a Action, version string) error {
	return joinErrors(j.act(ctx, a, version), j.observe(ctx))
}

func (j *job) act(ctx context.Context, a Action, version string) error {
	c := j.call
	c.Run = retryingRunner{client: j.client, files: c.Files, next: c.Run, action: a}
	c.Query = c.Run
	return j.Do(ctx, c, Change{Action: a, Name: j.want.name, Version: version, Current: j.found.Package})
}

func (j *job) observe(ctx context.Context) error {
	found, err := j.client.observe(ctx, j.call.Request)
	if j.stateUnknown = err != nil; !j.stateUnknown {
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
