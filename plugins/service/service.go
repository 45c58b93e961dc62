// Package service manages whether a unit starts at boot, runs now, and is masked.
package service

import (
	"context"
	"errors"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/systemd"
)

// Handler manages one unit through the init system of its root.
type Handler struct{ now func() time.Time }

// New returns the handler.
func New() Handler { return Handler{time.Now} } //nolint:forbidigo // the field is the clock

// Name returns "service".
func (Handler) Name() string { return "service" }

// Params lists the parameters.
func (Handler) Params() []handler.Param {
	return []handler.Param{
		{Name: "unit", Kind: "string", Required: true,
			Help: `The unit, as in "ssh.service" or "apt-daily.timer". A name without a type is a service.`},
		{Name: enabled, Kind: "bool",
			Help: `Whether it starts at boot. Not managed if omitted.`},
		{Name: active, Kind: "bool",
			Help: `Whether it runs now. Not managed if omitted.`},
		{Name: masked, Kind: "bool",
			Help: `Whether the unit is masked. If omitted, a masked unit stays masked, and enabling or starting it is an error.`},
	}
}

// Claims returns the unit with its type.
func (Handler) Claims(params map[string]string) []string {
	return []string{"unit:" + systemd.FullName(params["unit"])}
}

// Validate names every missing or invalid parameter.
func (Handler) Validate(params map[string]string) error {
	_, err := read(&handler.Values{Params: params, Raw: true})
	return err
}

// Observe returns a field for each declared setting.
func (Handler) Observe(ctx context.Context, l handler.Request) (declared, observed drift.State, err error) {
	w, err := read(l.Values())
	if err != nil {
		return nil, nil, err
	}
	m, err := detectManager(l.Files)
	if err != nil {
		return nil, nil, err
	}
	found := m.observe(ctx, l, w)
	for _, setting := range w.order() {
		field, path := found[setting], drift.Path{setting}
		var to any = w.settings[setting]
		if skip, ok := field.Value.(drift.Skip); ok {
			skip.Value, to = to, skip
		} else {
			field.Path = path
			observed = append(observed, field)
		}
		declared = append(declared, drift.Field{Path: path, Value: to})
	}
	return declared, observed, nil
}

// Ensure changes one setting after another. It returns an error for a setting that cannot
// be changed before it changes any. The engine observes the result, so Ensure checks again
// only after a failure, and after an unmask: a mask hides the state of the unit below it.
func (h Handler) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	w, err := read(c.Values())
	if err != nil {
		return false, err
	}
	m, err := detectManager(c.Files)
	if err != nil {
		return false, err
	}
	l := c.Request
	now := m.observe(ctx, l, w)
	l.Query = c.Run // without a cache
	for _, setting := range w.order() {
		if err := errors.Join(ctx.Err(), w.refusal(now)); err != nil {
			return changed, err
		}
		if w.met(setting, now) {
			continue
		}
		if wait := w.inProgress(setting, now, h.now()); wait != nil {
			return changed, wait
		}
		before, failed := now, m.set(ctx, c, w, setting, now)
		if failed == nil && (setting != masked || w.settings[masked]) {
			changed = true
			continue
		}
		now = m.observe(ctx, l, w)
		changed = changed || failed == nil || now.differs(before)
		if err := w.outcome(setting, now, failed, h.now()); err != nil {
			return changed, err
		}
	}
	return changed, w.refusal(now)
}
