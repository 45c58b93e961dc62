package update

import (
	"context"
	"errors"
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/handler"
)

// A memberError is a failure that is known to be caused by one NodeConfig of a batch.
type memberError struct {
	name string
	err  error
}

func (e *memberError) Error() string { return e.err.Error() }
func (e *memberError) Unwrap() error { return e.err }

// blame returns the message for an update that failed with cause. If cause names one NodeConfig
// (see memberError), blame also flags the other NodeConfigs in bt as not at fault, so that they can
// be tried again.
func (bt *batch) blame(cause error) string {
	culprit, known := errors.AsType[*memberError](cause)

	for _, s := range bt.open() {
		s.Attempt.Bystander = known && s.Name != culprit.name
		s.Attempt.OwnFault = known && errors.As(cause, new(*transaction.UnappliedError))
	}

	return health.Describe(cause)
}

// assignBlame decides which members of a failed batch are at fault. A pruning counts as a part of the update that it
// follows, so it is tried again when that is corrected. If several members remain, and the node is fully restored,
// none has failed yet: each asks for a slot of its own.
func (m *Manager) assignBlame(ctx context.Context, bt *batch, isRestored bool) {
	suspects := slices.DeleteFunc(bt.open(), func(s *state) bool { return s.Attempt.Bystander || s.Attempt.Follows })
	if len(suspects) == 0 {
		return
	}

	for _, s := range bt.open() {
		s.Attempt.Bystander = !slices.Contains(suspects, s)
	}

	a := suspects[0].Attempt
	if !isRestored || a.isJoin() || a.Slot.Rollback {
		return
	}

	mayLackPruning := suspects[0].Retry == nil && !a.OwnFault && m.hasMissedPruning(ctx, suspects[0])
	if len(suspects) == 1 && !mayLackPruning {
		return
	}

	message := rolledBack + bt.describeCause(bt.watchdog.Result().Cause)

	for _, s := range suspects {
		s.askForRetry(v1alpha1.RetrySuspected, message)
		s.Attempt.Bystander = true
	}
}

// describeCause adds the names of the batch's members to the cause of its failure, unless a resource of one of them is
// known to be that cause.
func (bt *batch) describeCause(cause string) string {
	isOwnFault := slices.ContainsFunc(bt.open(), func(s *state) bool { return s.Attempt.OwnFault })
	if len(bt.members) == 1 || isOwnFault {
		return cause
	}

	// Shorten the cause, which may quote a long log, so that the names fit into the report.
	const longestPrefix = len("passed at the second attempt; the first was " + rolledBack)

	names := "; these NodeConfigs were applied together: " + handler.Listed(bt.names())

	return nodeconfig.Truncate(cause, max(maxMessage/4, maxMessage-longestPrefix-len(names))) + names
}
