package kataagent

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/tlspu/keel/api/kata"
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

	unfinished := t.awaitingApproval() || ctx.Err() != nil || errors.As(runErr, new(*drift.Wait))
	if unfinished {
		return nil
	}

	published, exists := t.node.keys[kata.FailureAnnotation]
	if runErr == nil {
		if !exists {
			return nil
		}
		return t.patchNode(ctx, map[string]any{kata.FailureAnnotation: nil})
	}

	failure := kata.Failure{Hash: t.desired.hash(), Unit: t.unit(), Reason: kata.WriteFailed}
	if file, err := readFile(t.tree); err == nil && cmp.Or(file.sum, kata.Absent) == failure.Hash {
		failure.Reason = kata.RestartFailed
	}

	// Keep the first message. Journal lines differ on every retry, and Node updates are expensive.
	if previous, err := kata.ParseFailure(published); err == nil {
		previous.Message = ""
		if previous == failure {
			return nil
		}
	}

	message := report.OneLine(runErr)
	message = message[:min(len(message), kata.MaxFailureMessage)]
	failure.Message = strings.ToValidUTF8(message, "") // the cut may have split a character

	return t.patchNode(ctx, map[string]any{kata.FailureAnnotation: failure.String()})
}
