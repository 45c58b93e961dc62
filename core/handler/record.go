package handler

import (
	"context"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// WithUndo returns a copy of e whose handlers tell a recorder, which may be nil, about their changes.
func (e *Executor) WithUndo(recorder host.Recorder) *Executor {
	with := *e
	with.undo = recorder

	return &with
}

// Preserve records some of Keel's own files before they change, so that an undo or a rollback restores them too.
func (e *Executor) Preserve(ctx context.Context, paths ...string) error {
	if e.undo == nil {
		return nil
	}

	return e.tree.Preserve(ctx, e.undo, host.Replace, paths...)
}

// PreserveTracking is Preserve for a file that must outlast a rollback which leaves a new package on the host.
func (e *Executor) PreserveTracking(ctx context.Context, path string) error {
	if e.undo == nil {
		return nil
	}

	return e.WithUndo(host.RecorderFunc(func(ctx context.Context, c host.Change) error {
		c.TracksPackages = true
		return e.undo.Record(ctx, c)
	})).Preserve(ctx, path)
}

// Record implements host.Recorder. It adds what the change belongs to.
func (t *target) Record(ctx context.Context, c host.Change) error {
	if t.host.undo == nil {
		return nil
	}

	c.Subject = t.subject()
	c.Secret = t.spec.Sensitive

	if c.Rerun || c.Irreversible != "" {
		for _, o := range Describe(t.spec.Handler, t.spec.Params).Objects {
			if o.Script != nil {
				c.Script = o.Script.Text
			}
		}
	}

	if c.Command != nil {
		c.Redo = t.redo
		t.redo = nil
	}

	return t.host.undo.Record(ctx, c)
}

func (t *target) subject() string {
	if t.spec.Subject == "" {
		t.spec.Subject = subject(t.spec)
	}

	return t.spec.Subject
}

// Record implements host.Recorder, for a change that goes through neither Tree nor OnRollback.
func (c Call) Record(ctx context.Context, change host.Change) error {
	return c.undo.Record(ctx, change)
}

// effects returns what is known about the next Ensure.
func (t *target) effects(ctx context.Context) (effects []drift.Effect) {
	for _, o := range Describe(t.spec.Handler, t.spec.Params).Objects {
		subject := o.ID.String()
		if o.Script != nil {
			subject = o.Script.Text
		}

		effects = append(effects, drift.Effect{Subject: subject, NoUndo: o.Script != nil && o.Script.Undo == ""})

		if o.Absent && o.ID.Kind == KindPackage {
			effects = append(effects, drift.Effect{Package: o.ID.Name, Absent: true})
		} else if o.ID.Kind == KindPackage || o.Script != nil {
			effects = append(effects, drift.Effect{Unknown: true})
		}
	}

	if previewer, ok := t.spec.Handler.(Previewer); ok {
		preview, _ := previewer.Preview(ctx, t.request()) // Ensure reports the error
		effects = append(effects, preview.AllEffects()...)
	}

	return effects
}

// AllEffects returns the commands, and then Effects.
func (p Preview) AllEffects() (all []drift.Effect) {
	for _, argv := range p.Commands {
		all = append(all, drift.Effect{Command: argv})
	}

	return append(all, p.Effects...)
}
