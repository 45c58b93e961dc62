package transaction

import (
	"errors"
	"slices"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

// IsUnapplied reports whether a run has failed to put a document's resources in place. A document that this one
// replaces must then stay on the host.
//
// It returns false if it was the service that failed. The service may have rejected the old and the new configuration
// together, in which case pruning the old one repairs it.
func IsUnapplied(r drift.Result) bool {
	isFailedRestart := func(o drift.Outcome) bool { return o.Err != nil && IsRestart(o) }

	hasServiceFailed := errors.As(r.Err, new(*systemd.UnitError)) || slices.ContainsFunc(r.Steps, isFailedRestart)
	needsReboot := errors.As(r.Err, new(*handler.RebootRequiredError))

	return r.Err != nil && !hasServiceFailed && !needsReboot
}

// IsRestart reports whether a step restarts or reloads the services of a document.
func IsRestart(o drift.Outcome) bool {
	return slices.ContainsFunc(o.Step.Writes, func(p drift.Path) bool { return len(p) > 0 && p[0] == restart.Field })
}
