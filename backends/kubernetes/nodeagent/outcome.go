package nodeagent

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/metrics"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/update"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

// maxCause limits the cause of a change, in bytes, to leave room in the status message.
const maxCause = 160

// outcome is the result of one run together with the version of the NodeConfig that it applied.
type outcome struct {
	drift.Result
	entry
	selection update.Selection

	finished       time.Time
	converged      bool // the host matches the entry
	resumed        bool // includes the change of an interrupted run
	restartPending bool
	restarts       int      // number of verified restarts
	notes          []string // warnings for the operator
}

// isInvalid reports whether err is caused by the NodeConfig itself, so that a retry
// cannot help.
func isInvalid(err error) bool {
	exit, ok := errors.AsType[*report.ExitError](err)
	return ok && exit.Code == report.ExitInvalid
}

func needsReboot(err error) bool {
	return errors.As(err, new(*handler.RebootRequiredError))
}

// isFinal reports whether a failed run should wait for its interval instead of retrying.
func isFinal(err error) bool {
	return isInvalid(err) ||
		needsReboot(err) ||
		errors.As(err, new(*update.OutdatedError)) ||
		errors.As(err, new(*nodeconfig.DriftError))
}

// mergeSelection adds information from the rollout to the outcome. If an update was applied just before this run, it
// adds that update's changes. If the node lacks the latest revision, it adds the reason.
func (o *outcome) mergeSelection() {
	s := o.selection
	if applied := s.Applied; applied != nil {
		o.Changed = true
		o.After = append(drift.Report{}, o.Last()...) // not nil, or Last would fall back to Before
		o.Before = applied.Before
		o.Steps = slices.Concat(applied.Steps, o.Steps)
		o.restarts += applied.Restarts
	}

	if s.Note != "" {
		o.notes = append(o.notes, s.Note)
	}

	if s.Enforce != nil && s.Outdated != nil {
		if o.deferred() {
			o.Err = nil // a deferred run writes no status, so an earlier success would remain
		}

		o.Err = errors.Join(s.Outdated, o.Err)
	}
}

// heldIn reports whether the node lacks the NodeConfig's latest revision because its rollout is in
// the given phase on this node, such as Waiting or RolledBack.
func (o outcome) heldIn(phase v1alpha1.Phase) bool {
	held, ok := errors.AsType[*update.OutdatedError](o.Err)
	return ok && held.Phase == phase
}

// waiting reports whether the NodeConfig waits for its own rollout, or for that of a NodeConfig whose resource it takes
// over.
func (o outcome) waiting() bool {
	return o.heldIn(v1alpha1.PhaseWaiting) || o.awaitsHandover()
}

// awaitsHandover reports whether the run has met a conflict that is likely to end by itself.
func (o outcome) awaitsHandover() bool {
	return o.Err != nil && (errors.Is(o.conflict, claims.ErrHandover) || o.mayBeRenamed())
}

// renameGrace is how long a new NodeConfig may conflict with another before that counts as a failure. To rename a
// NodeConfig, a tool such as Flux creates the new object shortly before it deletes the old one.
const renameGrace = 15 * time.Second

func (o outcome) mayBeRenamed() bool {
	return o.conflict != nil && o.document != nil && o.finished.Sub(o.document.Created).Abs() < renameGrace
}

// uncorrected reports whether the run found drift that it was not allowed to correct, as in Audit mode or while repairs
// are backing off.
func (o outcome) uncorrected() bool {
	return errors.As(o.Err, new(*nodeconfig.DriftError))
}

func (o outcome) unitFailed() bool { return errors.As(o.Err, new(*systemd.UnitError)) }

// deferred reports whether the run was postponed, which is neither success nor failure.
func (o outcome) deferred() bool { return errors.As(o.Err, new(*drift.Wait)) }

func (o outcome) handler() string {
	if o.document == nil {
		return metrics.NoHandler
	}
	return o.document.Handler
}

// errorText formats the error for logs and Events. It omits the retry time of a Wait, so
// that repeated errors compare equal.
func (o outcome) errorText() string {
	text := report.OneLine(o.Err)
	if wait, ok := errors.AsType[*drift.Wait](o.Err); ok {
		text = strings.Replace(text, wait.Error(), wait.Reason, 1)
	}

	return nodeconfig.Truncate(text, nodeconfig.MaxLogMessage)
}

// errorMessage formats the error for statuses and Events, which have little room. It omits context, such as the
// arguments of a failed command, where that would push the cause out of the message. The log has the full error.
func (o outcome) errorMessage() string {
	diagnosed, ok := errors.AsType[*command.DiagnosedError](o.Err)
	if ok && !isInvalid(o.Err) && o.selection.Outdated == nil {
		if resource, ok := errors.AsType[*nodeconfig.ResourceError](o.Err); ok {
			return resource.Name + ": " + diagnosed.Error()
		}

		return diagnosed.Error()
	}

	text := o.errorText()
	tooLong := len(text) > v1alpha1.MaxMessage

	exit, ok := errors.AsType[*command.ExitError](o.Err)
	if tooLong && ok && len(exit.Cmd.Argv) > 0 {
		return strings.Replace(text, exit.Cmd.String(), exit.Cmd.Argv[0], 1)
	}

	return text
}

func (o outcome) reason() v1alpha1.Reason {
	switch {
	case o.Err != nil && o.conflict != nil && !o.awaitsHandover():
		return v1alpha1.ReasonConflict
	case o.waiting():
		return v1alpha1.ReasonWaiting
	case o.heldIn(v1alpha1.PhaseRolledBack):
		return v1alpha1.ReasonRolledBack
	case o.heldIn(v1alpha1.PhaseFailed):
		return v1alpha1.ReasonFailed
	case o.uncorrected() && o.document.Audit:
		return v1alpha1.ReasonDrifted
	case o.uncorrected():
		return v1alpha1.ReasonConflict
	case o.unitFailed():
		return v1alpha1.ReasonUnitFailed
	case isInvalid(o.Err):
		return v1alpha1.ReasonInvalid
	case needsReboot(o.Err):
		return v1alpha1.ReasonRebootRequired
	case o.Err != nil:
		return v1alpha1.ReasonFailed
	case o.excluded(), o.resolved.Intent == nodeconfig.Leaving:
		return v1alpha1.ReasonNotSelected
	case o.resolved.Intent == nodeconfig.Suspended:
		return v1alpha1.ReasonSuspended
	}

	return v1alpha1.ReasonApplied
}

func (o outcome) status(cause string) v1alpha1.NodeStatus {
	s := v1alpha1.NodeStatus{
		LastRunTime:        metav1.Time{Time: o.finished.UTC().Truncate(time.Second)},
		LastResult:         v1alpha1.Success,
		Reason:             o.reason(),
		Changed:            o.Changed,
		RestartPending:     o.restartPending,
		ObservedGeneration: o.document.Generation,
		TriggerDigest:      o.revision().digest,
		BootID:             o.bootID,
	}

	if o.Err != nil {
		s.LastResult = v1alpha1.Error
		s.Message = o.errorMessage()
	} else {
		parts := append([]string{o.summary(cause)}, o.notes...)
		s.Message = cmp.Or(o.resolved.Intent.SkipReason(), strings.Join(parts, "; "))
	}

	if left := o.orphaned(); left != "" && o.Err == nil {
		s.Message += "; " + left
	}

	if len(o.document.Ignored) > 0 {
		s.Message += "; ignored unknown fields: " + strings.Join(o.document.Ignored, ", ")
	}

	s.Message = nodeconfig.Truncate(s.Message, v1alpha1.MaxMessage)
	return s
}

const orphanedPrefix = "orphaned: "

// orphaned returns a message that lists the objects that are still on the host although the NodeConfig no longer
// declares them, or "" if there are none.
func (o outcome) orphaned() string {
	if labels := nodeconfig.Orphaned(o.Last()); len(labels) > 0 {
		return orphanedPrefix + handler.Listed(labels)
	}

	return ""
}

// cause explains why the run changed the host, as in "drifted: /etc/motd (content, mode)". It names fields, but never
// their values. The argument is the last revision that was applied successfully. The cause is empty if the run only
// restarted services.
func (o outcome) cause(applied revision) string {
	if o.resolved == nil || !o.performed("") {
		return ""
	}

	text := "edited"
	switch applied {
	case revision{}:
		text = "first run"
	case o.revision():
		text = "drifted"
	}

	if subject := o.resolved.Subject(); subject != "" {
		text += ": " + subject
	}

	var fields []string
	for _, f := range o.Before {
		if f.Verdict == drift.Drift && f.Path[0] != restart.Field && f.Path[0] != restart.HealthField {
			fields = append(fields, f.Path.String())
		}
	}

	if len(fields) > 0 {
		text += " (" + strings.Join(fields, ", ") + ")"
	}

	return nodeconfig.Truncate(text, maxCause)
}

// summary lists the actions of the run, followed by their cause.
func (o outcome) summary(cause string) string {
	actions := []struct {
		action string
		text   string
	}{
		{"", "configuration applied"},
		{restart.Reload, "unit files reloaded"},
		{restart.ReloadUnits, "services reloaded"},
		{restart.Field, "services restarted"},
	}

	var done []string
	for _, a := range actions {
		if o.performed(a.action) || (a.action == "" && o.resumed) {
			done = append(done, a.text)
		}
	}

	text := cmp.Or(strings.Join(done, ", "), "configuration in place")
	if cause != "" {
		text += "; " + cause
	}

	return text
}

// performed reports whether the run restarted or reloaded a service in the way that action names
// (see restartAction). performed("") reports whether the run made any other change, such as writing
// a file.
func (o outcome) performed(action string) bool {
	return slices.ContainsFunc(o.Steps, func(s drift.Outcome) bool {
		return s.Changed && restartAction(s.Step) == action
	})
}

// restartAction returns the kind of restart or reload that a step performs, or "" for any other step.
func restartAction(step drift.Step) string {
	if len(step.Writes) != 1 || step.Writes[0][0] != restart.Field {
		return ""
	}

	field := step.Writes[0]
	return field[len(field)-1]
}
