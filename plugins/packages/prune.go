package packages

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// Capture implements handler.Restorer. It returns whether a package is installed and held, so that pruning can restore
// that state. The version is not included, so pruning never upgrades or downgrades.
func (h Handler) Capture(ctx context.Context, req handler.Request) (handler.ObjectState, error) {
	identity := map[string]string{"name": req.Params["name"], "manager": req.Params["manager"]}
	req.Params = handler.Replace(nil, identity)

	c, err := h.client(ctx, req)
	if err != nil {
		return nil, err
	}

	found, err := c.observe(ctx, req)
	if err != nil {
		return nil, err
	}

	return found[0].captured(), nil
}

// Exists implements handler.Finder. It reports whether a package is installed.
func (h Handler) Exists(ctx context.Context, req handler.Request, id handler.Claim) (bool, error) {
	req.Params = handler.Replace(req.Params, map[string]string{"name": id.Name})

	state, err := h.Capture(ctx, req)

	return !state.Absent(), err
}

func (s packageState) captured() handler.ObjectState {
	state := handler.Replace(nil, map[string]string{"name": s.pin.name, "manager": s.want.manager})

	if s.Present {
		state["hold"] = strconv.FormatBool(s.Held)
	} else {
		state["ensure"] = "absent"
	}

	return state
}

// outcome returns a digest of the state that the package will have after it is installed or
// removed. An undo uses the digest to detect later changes. The result is "" if the state cannot be
// predicted.
func (s packageState) outcome() string {
	// Setting a hold is a second step, which a failed run may not reach.
	if s.want.hold != nil {
		return ""
	}

	s.Present = !s.want.absent

	return s.captured().Digest()
}

// undoRecord returns the undo record for this job. It holds the current states of the packages that are about to
// change.
func (j *job) undoRecord() host.Change {
	reversal := &host.Reversal{Handler: j.Name(), Left: map[string]string{}}

	for _, found := range j.found {
		if changesHold := j.want.hold != nil && *j.want.hold != found.Held; changesHold || !found.met() {
			reversal.Objects = append(reversal.Objects, found.captured())
			reversal.Left[found.pin.name] = found.outcome()
		}
	}

	return host.Change{UndoRecord: host.UndoRecord{Reversal: reversal}}
}

// rewrittenBy returns the files that installing a package replaces, and that removing the package does not restore.
func rewrittenBy(name string) []string {
	if slices.Contains([]string{"systemd-resolved", "resolvconf", "openresolv"}, name) {
		return []string{"/etc/resolv.conf"}
	}

	return nil
}

// preserveRewritten records the files that the new packages will replace (see rewrittenBy), so that an undo restores
// those files before it removes the package.
func (j *job) preserveRewritten(ctx context.Context) (err error) {
	for _, found := range j.found {
		if !found.Present && !j.want.absent {
			err = errors.Join(err, j.call.Tree.Preserve(ctx, j.call, host.Replace, rewrittenBy(found.pin.name)...))
		}
	}

	return err
}

// neededByOthers matches the messages with which package managers refuse to remove a package that is still needed.
var neededByOthers = regexp.MustCompile(`(?i)depends on|dependency problems|needed by|required by|(essential|protected) package`)

// keptIfNeeded converts the error that other packages still need a package into a *handler.KeptError, so that pruning
// keeps the package and continues.
func keptIfNeeded(err error) error {
	if err != nil && !mustWait(err) && neededByOthers.MatchString(err.Error()) {
		return &handler.KeptError{Reason: "other packages need it"}
	}

	return err
}

// A removalChecker is a Tool that can simulate the removal of packages.
type removalChecker interface {
	checkRemoval(ctx context.Context, req handler.Request, names []string) error
}

// added returns the names of the packages that Keel has added, which are those whose earlier state is absent.
func added(states []handler.ObjectState) (names []string) {
	for _, state := range states {
		if state.Absent() {
			names = append(names, state["name"])
		}
	}

	return names
}

// PreviewPrune implements handler.Restorer. It returns a *handler.KeptError if a simulated removal shows that other
// packages need one of the packages, or that a service which came with a metapackage would remain.
func (h Handler) PreviewPrune(ctx context.Context, req handler.Request, states []handler.ObjectState) (handler.Preview, error) {
	req.Params = states[0]
	c, err := h.client(ctx, req)

	if checker, ok := c.Tool.(removalChecker); ok && added(states) != nil {
		// Restore deals with other obstacles, such as a hold.
		if kept, ok := errors.AsType[*handler.KeptError](keptIfNeeded(checker.checkRemoval(ctx, req, added(states)))); ok {
			return handler.Preview{}, kept
		}

		if err := checkMetapackages(ctx, req, added(states)); err != nil {
			return handler.Preview{}, err
		}
	}

	return handler.Preview{}, err
}

// Restore implements handler.Restorer. It removes the packages that Keel has added, and then restores the presence and
// the holds of the others. The added packages are removed in one transaction, because they may depend on each other.
// They are removed first, because they may conflict with the packages that are installed again.
func (h Handler) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) (removalErr error) {
	if added(states) != nil {
		removalErr = h.removeAdded(ctx, c, states)
	}

	for _, state := range slices.DeleteFunc(slices.Clone(states), handler.ObjectState.Absent) {
		c.Params = state
		if _, err := h.Ensure(ctx, c); err != nil {
			return err
		}
	}

	return keptIfNeeded(removalErr)
}

// removeAdded removes the packages that Keel has added. If their installation pulled in a service, as redis pulls in
// redis-server, the dependencies that nothing else needs are removed too (see serviceDependencies).
func (h Handler) removeAdded(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	names := added(states)

	dependencies, err := serviceDependencies(ctx, c.Request, names)
	if err != nil {
		return err
	}

	services, err := h.NewServices(ctx, c.Request, states)
	if err != nil {
		return err
	}

	c.Params = handler.Replace(nil, map[string]string{
		"names":   strings.Join(slices.Concat(names, dependencies), " "),
		"ensure":  "absent",
		"hold":    releaseHold(ctx, h, c.Request, states),
		"manager": states[0]["manager"],
	})

	if _, err := h.Ensure(ctx, c); err != nil {
		return err
	}

	if dependencies != nil {
		c.Note("also removed " + handler.Listed(dependencies) + ", which came with " + handler.Listed(names))
	}

	return errors.Join(stopRemoved(ctx, c, services), removeBaselines(c, names))
}

// releaseHold returns the "hold" parameter needed to remove the packages in states: "false" if one
// of them is on hold (version-locked), and otherwise "". It does not always return "false", because
// some package managers do not support holds.
func releaseHold(ctx context.Context, h Handler, req handler.Request, states []handler.ObjectState) string {
	for _, state := range states {
		req.Params = state

		if now, err := h.Capture(ctx, req); err == nil && now["hold"] == "true" {
			return "false"
		}
	}

	return ""
}
