package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/service/systemd"
)

// The settings of a unit. Each is the name of both a parameter and a field.
const (
	enabled = "enabled"
	active  = "active"
	masked  = "masked"
)

// desired is the declared state of one unit.
type desired struct {
	unit          string // the full name, such as "ssh.service"
	settings      map[string]bool
	label         string // the prefix of its field paths; set only if it comes from the parameter units
	ignoreMissing bool
}

// wants reports whether a setting, such as "enabled", is declared with the given value.
func (d desired) wants(setting string, to bool) bool {
	value, declared := d.settings[setting]
	return declared && value == to
}

// order returns the declared settings in the order in which they must be changed. Unmasking comes first and masking
// comes last, because a masked unit can be neither enabled nor disabled.
func (d desired) order() []string {
	order := []string{masked, enabled, active}
	if d.wants(masked, true) {
		order = []string{active, enabled, masked}
	}

	return slices.DeleteFunc(order, func(setting string) bool {
		_, declared := d.settings[setting]
		return !declared
	})
}

// read parses the parameters, and returns the declared state of each unit. The error reports every missing or invalid
// parameter.
func read(v *handler.Values) (list []desired, err error) {
	want := desired{settings: map[string]bool{}, ignoreMissing: v.Flag("ignoreMissing")}
	key, units := readUnits(v)
	for _, unit := range units {
		want.unit = systemd.FullName(unit)
		if key == "units" {
			want.label = want.unit
		}

		if err := systemd.ValidUnit(want.unit); err != nil {
			v.Fail(key, "%w", err)
		}

		if strings.Contains(want.unit, "@.") && v.Params[active] != "" {
			v.Fail(active, "%s is a template, which never runs: name an instance, as in %q",
				want.unit, strings.Replace(want.unit, "@.", "@NAME.", 1))
		}

		list = append(list, want) // all units share one settings map, which is filled in below
	}

	managed := false
	for _, setting := range []string{enabled, active, masked} {
		_, set := v.Params[setting]
		managed = managed || set

		if _, ok := v.Get(setting); ok {
			want.settings[setting] = v.Flag(setting)
		}
	}

	starts := want.wants(enabled, true) || want.wants(active, true)
	switch {
	case !managed:
		v.Fail(enabled, "at least one of enabled, active and masked is required")
	case want.wants(masked, true) && starts:
		v.Fail(masked, "a masked unit cannot start: remove masked, or set enabled and active to false")
	}

	return list, v.Err()
}

// readUnits returns the declared units, and the name of the parameter that they came from: "unit" or "units".
func readUnits(v *handler.Values) (key string, units []string) {
	if _, ok := v.Params["units"]; !ok {
		if unit, ok := v.Required("unit", "ssh.service"); ok {
			units = []string{unit}
		}
		return "unit", units
	}

	if v.Params["unit"] != "" || len(handler.List(v.Params["units"])) == 0 {
		v.Fail("units", "must list at least one unit, and cannot be combined with unit")
	}

	value, _ := v.Get("units")
	return "units", handler.List(value)
}

// missing returns the observed settings of a unit that does not exist. Each is unknown for the
// reason why, or is skipped if the parameter ignoreMissing is set.
func (d desired) missing(why drift.Unknown) fields {
	if d.ignoreMissing {
		return d.all(drift.Skip{Reason: "the unit does not exist"})
	}
	return d.all(why)
}

// fields maps the name of each setting to its observed field.
type fields map[string]drift.Field

// all returns a map that gives value to each declared setting of the unit, such as "enabled" and
// "active".
func (d desired) all(value any) fields {
	found := fields{}
	for setting := range d.settings {
		found[setting] = drift.Field{Value: value}
	}

	return found
}

// differs reports whether any setting has changed since the earlier observation. It ignores settings that are now
// unknown.
func (f fields) differs(before fields) bool {
	for setting, field := range f {
		_, unknown := field.Value.(drift.Unknown)
		differs := field.Value != before[setting].Value || field.Display != before[setting].Display
		if !unknown && differs {
			return true
		}
	}

	return false
}

// met reports whether a unit's setting, such as "enabled", needs no change: in now, it either has
// its declared value or is marked as skipped.
func (d desired) met(setting string, now fields) bool {
	_, skipped := now[setting].Value.(drift.Skip)
	return skipped || now[setting].Value == d.settings[setting]
}

// refusal returns an error that explains each declared setting which is unknown, or which differs and cannot be
// changed. It returns nil if there is no such setting.
func (d desired) refusal(now fields) error {
	var errs []error
	for _, setting := range d.order() {
		why := now[setting].Note
		if unknown, ok := now[setting].Value.(drift.Unknown); ok {
			why = unknown.Reason
		}

		if why != "" && !d.met(setting, now) {
			errs = append(errs, fmt.Errorf("%s %s: %s", setting, d.unit, why))
		}
	}

	return errors.Join(errs...)
}

const (
	retryAfter        = 10 * time.Second // while a unit is starting or stopping
	transitionTimeout = 30 * time.Minute
)

// inProgress returns a *drift.Wait if the unit is already starting or stopping as declared, and otherwise nil. A second
// command would block until the unit has finished, and would delay the other targets.
func (d desired) inProgress(setting string, now fields, at time.Time) error {
	underway := []any{"deactivating", "stopping"}
	if d.settings[active] {
		underway = []any{"activating", "starting"}
	}

	if setting == active && slices.Contains(underway, now[active].Value) {
		return &drift.Wait{
			Until:  at.Add(retryAfter),
			Reason: fmt.Sprintf("%s is %v", d.unit, now[active].Value),
			GiveUp: transitionTimeout,
		}
	}

	return nil
}

// outcome returns the error to report for a failed command, given the unit's state afterwards. A timeout is not an
// error if the setting has reached its declared value. A timeout becomes a *drift.Wait if the unit is still starting or
// stopping. Other errors are returned unchanged.
func (d desired) outcome(setting string, now fields, failed error, at time.Time) error {
	if !errors.Is(failed, context.DeadlineExceeded) {
		return failed
	}
	if d.met(setting, now) {
		return nil
	}

	if err := d.inProgress(setting, now, at); err != nil {
		return err
	}

	return failed
}
