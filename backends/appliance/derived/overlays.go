package derived

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/firewall"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/systemd"
)

// A Unit is the observed state of a systemd unit.
type Unit struct {
	Name      string
	FileState string // as printed by systemctl is-enabled
	Active    string // as printed by systemctl is-active; empty unless the host is booted
}

// Fixed reports whether the unit can be neither enabled nor disabled.
func (u Unit) Fixed() bool {
	return slices.Contains([]string{"static", "generated", "indirect", "transient"}, u.FileState)
}

// In reports whether the unit is in the given overlay state, manifest.Enabled or manifest.Disabled. An enabled unit
// must start at boot and be running, and a disabled unit must do neither. Some units are in neither state, such as one
// that is still starting, is in a restart loop, or is enabled only until the next boot.
func (u Unit) In(state string) bool {
	if state == manifest.Enabled {
		enabled := u.FileState == "enabled" || u.Fixed()
		return enabled && slices.Contains([]string{"", "active", "reloading", "refreshing"}, u.Active)
	}

	stopped := slices.Contains([]string{"", "inactive", "failed"}, u.Active)
	return stopped && !strings.HasPrefix(u.FileState, "enabled")
}

// ReadUnits returns the state of the named units. On a booted host, it queries systemd. Otherwise, it derives FileState
// from the symlinks in /etc/systemd/system, and Active is empty.
func ReadUnits(ctx context.Context, insp observe.Inspector, names []string) (units []Unit, err error) {
	if len(names) > 0 && insp.Booted() {
		return queryUnits(ctx, insp, names)
	}

	for _, name := range names {
		state, err := linkState(insp, name)
		if err != nil {
			return nil, err
		}

		units = append(units, Unit{Name: name, FileState: state})
	}

	return units, nil
}

// queryUnits asks systemd for the state of units.
func queryUnits(ctx context.Context, insp observe.Inspector, names []string) (units []Unit, err error) {
	client := command.Systemd(insp.Run)
	states, err := client.Show(ctx, "UnitFileState,"+systemd.StateProperties, names...)
	if err != nil {
		return nil, err
	}

	verifier := systemd.Verifier{Window: systemd.DefaultWindow}
	for _, name := range names {
		properties := states[name]
		unit := Unit{
			Name:      name,
			FileState: cmp.Or(properties["UnitFileState"], "not-found"),
			Active:    properties["ActiveState"],
		}
		if unit.Active == "" {
			return nil, fmt.Errorf(
				"systemd does not list %s: if it is an alias, use the unit's own name in the manifest",
				name)
		}

		if verifier.CrashLooping(client.ParseState(properties)) {
			unit.Active = "crash-looping"
		}

		// systemd caches UnitFileState, so it misses links that were changed by hand.
		if unit.FileState == "enabled" || unit.FileState == "disabled" {
			unit.FileState, err = linkState(insp, name)
			if err != nil {
				return nil, err
			}
		}

		units = append(units, unit)
	}

	return units, nil
}

func linkState(insp observe.Inspector, unit string) (string, error) {
	const dir = "/etc/systemd/system/"
	if target, _ := insp.Files.Readlink(dir + unit); target == "/dev/null" {
		return "masked", nil
	}

	for _, pattern := range []string{"*.wants/", "*.requires/"} {
		links, problem := insp.GlobExisting(dir + pattern + unit)
		if problem != nil {
			return "", errors.New(problem.Reason)
		}
		if len(links) > 0 {
			return "enabled", nil
		}
	}

	return "disabled", nil
}

// overlayState returns "enabled" or "disabled" if all units of the overlay are in that state. Otherwise it describes
// each unit, as in "redis.service enabled and failed". It returns a drift.Unknown if the units cannot be read.
func overlayState(ctx context.Context, insp observe.Inspector, overlay *manifest.Manifest) any {
	units, err := ReadUnits(ctx, insp, overlay.Units())
	if err != nil {
		return drift.UnknownFrom(err)
	}

	for _, state := range []string{manifest.Enabled, manifest.Disabled} {
		if !slices.ContainsFunc(units, func(u Unit) bool { return !u.In(state) }) {
			return state
		}
	}

	var each []string
	for _, u := range units {
		each = append(each, strings.TrimSuffix(u.Name+" "+u.FileState+" and "+u.Active, " and "))
	}

	return strings.Join(each, ", ")
}

// overlays is the target for the overlays section.
type overlays struct {
	host      observe.Inspector
	selection *manifest.Selection
}

func (*overlays) ID() string { return "overlays" }

func (ov *overlays) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	h, release, err := ov.host.Open()
	if err != nil {
		return nil, nil, err
	}
	defer release()

	for _, o := range ov.selection.Overlays {
		path := drift.Path{"overlays", o.Name}
		want := ov.selection.States[o.Name]
		if len(o.Processes) == 0 {
			skip := drift.Skip{Value: want, Reason: "the overlay runs no unit, so systemd does not record its state"}
			declared = append(declared, drift.Field{Path: path, Value: skip})
			continue
		}

		state := drift.Field{Path: path, Value: overlayState(ctx, h, o)}
		if !h.Spec.Has(path...) {
			state.Hint = "not declared, so the manifest's default applies"
		}
		if h.Spec.Has(path...) || state.Value != want {
			declared = append(declared, drift.Field{Path: path, Value: want})
		}

		observed = append(observed, state)
	}

	return declared, observed, ctx.Err()
}

// ReadName reads the name of the installed appliance.
func ReadName(_ context.Context, insp observe.Inspector) []observe.Reading {
	name, err := (manifest.Catalog{Host: insp}).Top()
	switch {
	case err != nil:
		problem := observe.Unknownf(drift.Malformed, "%s", report.OneLine(err))
		return []observe.Reading{observe.Unreadable(problem, "appliance", "name")}
	case name != "":
		source := insp.DisplayPath(manifest.Path(manifest.Appliance, name))
		return []observe.Reading{observe.Found(name, source, "appliance", "name")}
	}

	return nil
}

// ReadSelection reads the installation, overlays and firewall sections for keel inspect. The installation mode and the
// state of an overlay without processes cannot be observed, so these values are copied from the spec installed on the
// host.
func ReadSelection(ctx context.Context, insp observe.Inspector) (all []observe.Reading) {
	catalog := manifest.Catalog{Host: insp}
	name, _ := catalog.Top() // ReadName reports the error

	chain, err := catalog.Chain(name)
	if err != nil {
		return nil
	}

	file := insp.ReadFile(apispec.DefaultPath)
	value, _ := document.ReadOne([]byte(file.Text))
	installed, _ := apispec.Read(value) // nil if the spec is unreadable; a nil spec declares no fields

	carryOver := func(path ...string) {
		if installed.Has(path...) {
			all = append(all, observe.Found(installed.Text(path...), file.Source, path...))
		}
	}

	carryOver("installation", "mode")

	for _, o := range chain.Overlays {
		if len(o.Processes) == 0 {
			carryOver("overlays", o.Name)
		} else {
			all = append(all, observe.Found(overlayState(ctx, insp, o), "systemd", "overlays", o.Name))
		}
	}

	ruleset := insp.ReadFile(firewall.File)
	if ruleset.Failed() {
		return append(all, observe.Unreadable(ruleset.Problem, "firewall"))
	}

	enabled := strings.HasPrefix(ruleset.Text, firewall.Header)
	return append(all, observe.Found(enabled, ruleset.Source, "firewall", "enabled"))
}
