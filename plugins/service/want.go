package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/restart"
)

// The settings of a unit: names of parameters and of leaves.
const (
	enabled = "enabled"
	active  = "active"
	masked  = "masked"
)

// want is the declared state.
type want struct {
	unit     string // with its type
	settings map[string]bool
}

// asks reports whether a setting is declared with that value.
func (w want) asks(setting string, to bool) bool {
	value, declared := w.settings[setting]
	return declared && value == to
}

// order returns the settings in the order of changes: a masked unit can be neither
// enabled nor disabled.
func (w want) order() []string {
	order := []string{masked, enabled, active}
	if w.asks(masked, true) {
		order = []string{active, enabled, masked}
	}
	return slices.DeleteFunc(order, func(setting string) bool { _, declared := w.settings[setting]; return !declared })
}

// read names every missing or invalid parameter.
func read(v *handler.Values) (want, error) {
	w := want{settings: map[string]bool{}}
	if unit, ok := v.Required("unit", "ssh.service"); ok {
		w.unit = restart.FullName(unit)
		if err := restart.ValidUnit(w.unit); err != nil {
			v.Fail("unit", "%w", err)
		}
	}
	managed := false
	for _, setting := range []string{enabled, active, masked} {
		_, set := v.Params[setting]
		managed = managed || set
		if _, ok := v.Get(setting); ok {
			w.settings[setting] = v.Flag(setting)
		}
	}
	switch {
	case !managed:
		v.Fail(enabled, "is not set, nor are active and masked, so nothing is managed: set at least one")
	case w.asks(masked, true) && (w.asks(enabled, true) || w.asks(active, true)):
		v.Fail(masked, "a masked unit cannot start: remove masked, or set enabled and active to false")
	case strings.Contains(w.unit, "@.") && v.Params[active] != "":
		v.Fail(active, "%s is a template, which never runs: name an instance, as in %q", w.unit, strings.Replace(w.unit, "@.", "@NAME.", 1))
	}
	return w, v.Err()
}

// leaves are the observed settings.
type leaves map[string]drift.Field

// all returns the same value for each declared setting.
func (w want) all(value any) leaves {
	found := leaves{}
	for setting := range w.settings {
		found[setting] = drift.Field{Value: value}
	}
	return found
}

// differs reports whether a setting certainly changed.
func (l leaves) differs(before leaves) bool {
	for setting, leaf := range l {
		if _, unknown := leaf.Value.(drift.Unknown); !unknown && (leaf.Value != before[setting].Value || leaf.Display != before[setting].Display) {
			return true
		}
	}
	return false
}

// met reports whether a setting is as declared, or does not apply to this root.
func (w want) met(setting string, now leaves) bool {
	_, skipped := now[setting].Value.(drift.Skip)
	return skipped || now[setting].Value == w.settings[setting]
}

// refusal returns why a setting is unknown or cannot be changed, or nil.
func (w want) refusal(now leaves) error {
	var errs []error
	for _, setting := range w.order() {
		why := now[setting].Note
		if unknown, ok := now[setting].Value.(drift.Unknown); ok {
			why = unknown.Reason
		}
		if why != "" && !w.met(setting, now) {
			errs = append(errs, fmt.Errorf("%s %s: %s", setting, w.unit, why))
		}
	}
	return errors.Join(errs...)
}

const (
	retryAfter = 10 * time.Second // while a unit is starting or stopping
	giveUp     = 30 * time.Minute
)

// begun returns a Wait if the unit is already starting or stopping as declared: a second
// command would block until it has done so, and other targets with it.
func (w want) begun(setting string, now leaves, at time.Time) error {
	states := map[bool][]any{true: {"activating", "starting"}, false: {"deactivating", "stopping"}}
	if setting == active && slices.Contains(states[w.settings[active]], now[active].Value) {
		return &drift.Wait{Until: at.Add(retryAfter), Reason: fmt.Sprintf("%s is %v", w.unit, now[active].Value), GiveUp: giveUp}
	}
	return nil
}

// outcome returns the result of a command according to the state after it.
func (w want) outcome(setting string, now leaves, failed error, at time.Time) error {
	if !errors.Is(failed, context.DeadlineExceeded) {
		return failed
	}
	if w.met(setting, now) {
		return nil
	}
	return cmp.Or(w.begun(setting, now, at), failed)
}
