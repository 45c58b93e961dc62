// Package service implements the handlers for system services. [Handler] manages whether a unit starts at boot, runs
// now, and is masked. It supports systemd, OpenRC and FreeBSD's rc. [Restart] marks the position in a NodeConfig at
// which its services are restarted.
//
// Package plugins/all registers the handlers, and package nodeconfig calls them for the resources of a NodeConfig.
package service

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/core/service/systemd"
)

// Handler manages units through the init system of the managed root.
type Handler struct{ now func() time.Time }

// New returns the handler.
func New() Handler { return Handler{time.Now} } //nolint:forbidigo // the field is the clock

// Name returns "service".
func (Handler) Name() string { return "service" }

// Params lists the parameters.
func (Handler) Params() []handler.Param {
	return []handler.Param{
		{
			Name: "unit",
			Kind: "string",
			Help: `The unit, as in "ssh.service" or "apt-daily.timer". A name without a type is a service.`,
		},
		{
			Name: "units",
			Kind: "list",
			Help: `Instead of unit: several units with the same settings, which are changed in order.`,
		},
		{
			Name:    "ignoreMissing",
			Policy:  true,
			Kind:    "bool",
			Default: "false",
			Help:    `Whether to skip a unit that does not exist.`,
		},
		{
			Name: enabled,
			Kind: "bool",
			Help: `Whether the unit starts at boot. Not managed if omitted.`,
		},
		{
			Name: active,
			Kind: "bool",
			Help: `Whether the unit is running. Not managed if omitted.`,
		},
		{
			Name: masked,
			Kind: "bool",
			Help: `Whether the unit is masked. If omitted, a masked unit stays masked, and enabling or starting it is an error.`,
		},
	}
}

// Describe returns one object for each unit, identified by its full name, such as "ssh.service".
func (Handler) Describe(params map[string]string) handler.Resource {
	units := handler.List(params["units"])
	if len(units) == 0 {
		units = []string{params["unit"]}
	}

	var objects []handler.Object

	for _, unit := range units {
		name := systemd.FullName(unit)

		objects = append(objects, handler.Object{
			ID:         handler.Claim{Kind: handler.KindUnit, Name: name},
			Params:     handler.Replace(params, map[string]string{"unit": name}, "unit", "units"),
			PruneEarly: params[active] == "true",
		})
	}

	return handler.Manages(objects...)
}

// Validate reports every missing or invalid parameter.
func (Handler) Validate(params map[string]string) error {
	_, err := read(&handler.Values{Params: params, Raw: true})
	return err
}

// Observe returns a field for each declared setting. If the parameter "units" is used, the fields are nested below the
// name of each unit.
func (Handler) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	list, err := read(req.Values())
	if err != nil {
		return nil, nil, err
	}

	m, err := detectManager(req.Files)
	if err != nil {
		return nil, nil, err
	}

	for _, w := range list {
		want, got := w.states(m.observe(ctx, req, w))
		declared = append(declared, handler.Below(w.label, want)...)
		observed = append(observed, handler.Below(w.label, got)...)
	}

	return declared, observed, nil
}

func (d desired) states(found fields) (declared, observed drift.State) {
	for _, setting := range d.order() {
		field := found[setting]
		path := drift.Path{setting}
		var to any = d.settings[setting]

		skip, ok := field.Value.(drift.Skip)
		if ok {
			skip.Value = to
			to = skip
		} else {
			field.Path = path
			observed = append(observed, field)
		}

		declared = append(declared, drift.Field{Path: path, Value: to})
	}

	return declared, observed
}

// Ensure changes the settings of each unit, one after another. If any setting of a unit cannot be changed, Ensure
// returns an error before it changes that unit.
//
// The caller observes the result afterwards, so Ensure rarely observes a unit again. It does so after a command fails.
// It also does so after unmasking, because a mask hides the unit's other settings.
func (h Handler) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	list, err := read(c.Values())
	if err != nil {
		return false, err
	}

	return handler.EnsureEach(list, func(want desired) (bool, error) {
		changed, err := h.ensure(ctx, c, want)
		if changed {
			c.Query = c.Run // bypass the query cache, because changing one unit can affect the next
		}

		return changed, err
	})
}

func (h Handler) ensure(ctx context.Context, c handler.Call, want desired) (changed bool, err error) {
	m, err := detectManager(c.Files)
	if err != nil {
		return false, err
	}

	req := c.Request
	now := m.observe(ctx, req, want)
	req.Query = c.Run // bypass the query cache from here on

	for _, setting := range want.order() {
		if err := errors.Join(ctx.Err(), want.refusal(now)); err != nil {
			return changed, err
		}

		if want.met(setting, now) {
			continue
		}

		if wait := want.inProgress(setting, now, h.now()); wait != nil {
			return changed, wait
		}

		before := now
		failed := m.set(ctx, c, want, setting, now)

		unmasks := setting == masked && !want.settings[masked] // unmasking reveals the unit's other settings
		if failed == nil && !unmasks {
			changed = true
			continue
		}

		now = m.observe(ctx, req, want)
		changed = changed || failed == nil || now.differs(before)
		if err := want.outcome(setting, now, failed, h.now()); err != nil {
			return changed, err
		}
	}

	return changed, want.refusal(now)
}

// Preview implements handler.Previewer. It returns a systemctl or rc.d command for each declared setting, whether or
// not that setting has drifted.
func (Handler) Preview(_ context.Context, req handler.Request) (p handler.Preview, err error) {
	list, err := read(req.Values())
	usesRC, _ := rcd.Installed(req.Files) // Observe reports the error

	for _, want := range list {
		for _, setting := range want.order() {
			verb := verbFor(setting, want.settings[setting])

			if usesRC {
				p.Commands = append(p.Commands, rcd.Command(verb, want.unit))
			} else {
				p.Commands = append(p.Commands, []string{"systemctl", verb, "--", want.unit})
			}
		}
	}

	return p, err
}

// Reversible implements handler.Reverter. A change can be undone, unless the unit was enabled or masked only until the
// next boot. An undo does not restore that state.
func (Handler) Reversible(_ map[string]string, r drift.Report) bool {
	return !slices.ContainsFunc(r, func(f drift.Finding) bool {
		return f.Verdict == drift.Drift && f.Observed == any(runtimeOnly)
	})
}
