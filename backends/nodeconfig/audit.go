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
	Reason string // why the drift was not corrected
}

func (e *DriftError) Error() string { return e.Reason + ": " + handler.Listed(e.Fields) }

// ReadOnly returns a copy of c whose runs fail with a DriftError instead of changing the host.
func (c *Config) ReadOnly(reason string) *Config {
	with := *c
	with.readOnly = cmp.Or(c.readOnly, reason)
	return &with
}

// IsReadOnly reports whether runs only report drift, because of Audit mode or ReadOnly.
func (c *Config) IsReadOnly() bool { return c.readOnly != "" }

// planAudit plans a run that may not correct drift: if found shows any, it returns a DriftError.
// The only steps that it plans are service restarts left over from an earlier change, and in Audit
// mode not even those.
func (r *Run) planAudit(ctx context.Context, found drift.Report) (p plan, _ error) {
	if r.restarts != nil {
		journal := r.restarts.Plan(ctx, found)
		if !journal.MustApply {
			p.journal, p.restart = journal.Around(nil)
			return p, nil
		}

		found = journal.Findings
	}

	e := &DriftError{Reason: r.config.readOnly}
	for _, f := range found {
		if f.Verdict == drift.Drift {
			e.Fields = append(e.Fields, f.Path.String())
		}
	}

	if len(e.Fields) == 0 {
		return p, nil // the run reports the unknown fields
	}

	return p, e
}

// Writable returns a copy of the Config whose runs may change the host. It lifts suspension, Audit mode and ReadOnly,
// because none of these may stop an update that has already begun.
func (c *Config) Writable() *Config {
	with := *c
	with.Suspend = false
	with.Audit = false
	with.readOnly = ""

	if c.Intent == Audit || c.Intent == Suspended {
		with.Intent = Apply
	}

	return &with
}
