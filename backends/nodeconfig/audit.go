package nodeconfig

import (
	"cmp"
	"context"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// DriftError reports drift that a run was not allowed to correct.
type DriftError struct {
	Fields []string
	Reason string // why it stays
}

func (e *DriftError) Error() string { return e.Reason + ": " + handler.Listed(e.Fields) }

// ReadOnly returns c with runs that fail with a DriftError instead of changing the host.
func (c *Config) ReadOnly(reason string) *Config {
	with := *c
	with.readOnly = cmp.Or(c.readOnly, reason)
	return &with
}

// IsReadOnly reports whether runs leave drift alone.
func (c *Config) IsReadOnly() bool { return c.readOnly != "" }

type readOnly struct {
	drift.Planner
	reason string
}

func (o readOnly) Texts(ctx context.Context) drift.Texts {
	return drift.TextsOf(ctx, o.Planner)
}

func (o readOnly) Plan(_ context.Context, r drift.Report) ([]drift.Step, error) {
	e := &DriftError{Reason: o.reason}
	for _, f := range r {
		if f.Verdict == drift.Drift {
			e.Fields = append(e.Fields, f.Path.String())
		}
	}

	if len(e.Fields) == 0 {
		return nil, nil // the engine reports the unknown fields
	}

	return nil, e
}

// Writable returns c without the effects of suspension, Audit mode and ReadOnly, none of
// which stop an update that has begun.
func (c *Config) Writable() *Config {
	with := *c
	with.Suspend = false
	with.Audit = false
	with.readOnly = ""

	return &with
}
