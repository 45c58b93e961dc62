package kataagent

import (
	"context"
	"errors"
	"strings"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/update"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

// publishResult sets or clears kata.FailureAnnotation after a run, so that the controller can
// report a failure and its cause without waiting for a timeout.
func (t *target) publishResult(ctx context.Context, runErr error) error {
	// The controller detects unreadable and invalid input itself, and teardown removes the annotation.
	if t.node == nil || t.desired.release {
		return nil
	}

	unfinished := ctx.Err() != nil || errors.As(runErr, new(*drift.Wait))
	if unfinished {
		return nil
	}

	// If a rollout has rejected the content, report a failure even if the run itself succeeded. A node that only waits
	// for an update slot has not failed.
	refused := t.rollout != nil && t.rollout.Outdated != nil && !t.waiting()
	if refused {
		runErr = t.rollout.Outdated
	}

	if runErr == nil {
		return t.publishDelivery(ctx)
	}

	failure := kata.Failure{Hash: t.desired.hash(), Unit: t.unit(), Reason: kata.WriteFailed}
	if refused {
		failure.Hash = t.offered.hash()
		failure.Unit = t.offered.ref.RestartService
	}

	file, err := readFile(t.tree)
	written := err == nil && file.hashOrAbsent() == failure.Hash

	if written || t.rolledBack() {
		failure.Reason = kata.RestartFailed
	}

	failure.Message = failureMessage(runErr)

	// Do not patch the Node if only the message differs: the message quotes the service's log, which changes on every
	// retry, and Node updates are expensive. A new message from a rollout is still published.
	if previous, err := kata.ParseFailure(t.node.keys[kata.FailureAnnotation]); err == nil {
		if !refused {
			previous.Message = failure.Message
		}

		if previous == failure {
			return nil
		}
	}

	return t.patchNode(ctx, map[string]any{kata.FailureAnnotation: failure.String()})
}

// publishDelivery updates kata.FailureAnnotation after a successful run. It sets the annotation if k0s ignores the
// drop-in, and removes the annotation otherwise.
func (t *target) publishDelivery(ctx context.Context) error {
	published, exists := t.node.keys[kata.FailureAnnotation]
	failure, ignored := t.importFailure()

	switch {
	case ignored && published != failure.String():
		return t.patchNode(ctx, map[string]any{kata.FailureAnnotation: failure.String()})
	case !ignored && exists:
		return t.patchNode(ctx, map[string]any{kata.FailureAnnotation: nil})
	}

	return nil
}

// importFailure returns the failure to report if k0s does not import the drop-in, or if the agent cannot tell. The
// second result is false if k0s imports the drop-in, or if there is no content to deliver.
func (t *target) importFailure() (failure kata.Failure, ignored bool) {
	if t.desired.content == nil {
		return failure, false
	}

	err := checkImported(t.tree, t.containerd.major(t.tree))
	if err == nil {
		return failure, false
	}

	return kata.Failure{Hash: t.desired.hash(), Unit: t.unit(), Reason: kata.NotManagedByK0s, Message: failureMessage(err)}, true
}

func failureMessage(err error) string {
	message := report.OneLine(err)
	message = message[:min(len(message), kata.MaxFailureMessage)]

	return strings.ToValidUTF8(message, "") // the cut may have split a character
}

// waiting reports whether the node is waiting for its turn in a rollout. Call it only if t.rollout
// is set.
func (t *target) waiting() bool {
	outdated, ok := errors.AsType[*update.OutdatedError](t.rollout.Outdated)
	return ok && outdated.Phase == v1alpha1.PhaseWaiting
}
