package update

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/healthcheck"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/host"
)

// rebootIfDue returns only if the batch needs no reboot, may have none, or has failed.
func (r *run) rebootIfDue(ctx context.Context) error {
	sentinel := r.manager.sentinelTime()
	sentinelTouched := !sentinel.IsZero() && !sentinel.Equal(r.first().Sentinel)
	mayReboot := r.first().Slot.Disruption == v1alpha1.DisruptionReboot

	var required error

	for _, s := range r.members {
		applied := r.applied[s.Name]
		required = cmp.Or(required, applied.Err)

		if !mayReboot && (applied.Err != nil || sentinelTouched) {
			s.Attempt.AwaitingReboot = true
			s.Attempt.RebootFields = driftedFields(applied.Last())
			_ = r.manager.store.save(ctx, s) // logged
		}
	}

	rebooted, err := r.watchdog.Rebooted()
	if err != nil || !mayReboot {
		return err
	}

	isUntested := !rebooted && slices.ContainsFunc(r.members, r.needsBoot)
	if required == nil && !sentinelTouched && !isUntested {
		return nil
	}

	if err := r.awaitEmptyNode(ctx); err != nil {
		return err
	}

	return errors.Join(required, r.reboot(ctx))
}

// unbootedArguments returns the kernel arguments for which a NodeConfig needs a reboot, even if it changes no file.
func (m *Manager) unbootedArguments(c *nodeconfig.Config) []string {
	if c.Rollout.Disruption != v1alpha1.DisruptionReboot || c.Rollout.Skips(v1alpha1.CheckKernelArguments) {
		return nil
	}

	spec, _ := c.Unpack() // a run reports the error

	return healthcheck.MissingArguments(m.Env.Root, &spec)
}

// requireArguments makes a batch boot into those arguments, and verify them as if it had added them.
func (m *Manager) requireArguments(bt *batch, configs []*nodeconfig.Config) {
	before := &bt.first().Node

	for i, c := range configs {
		missing := m.unbootedArguments(c)
		isMissing := func(argument string) bool { return slices.Contains(missing, argument) }

		bt.members[i].Attempt.Unbooted = len(missing) > 0
		before.KernelArguments = slices.DeleteFunc(slices.Clone(before.KernelArguments), isMissing)
	}
}

// needsBoot reports whether a member asks for a reboot after a change, and may have made one. Only its
// log knows what an earlier agent has done.
func (r *run) needsBoot(s *state) bool {
	records, err := r.manager.store.watchdog(s.Name).Log().Records()
	isChange := func(record *host.UndoRecord) bool { return !record.Void && !record.IsOwn() }
	hasChanged := err != nil || s.Attempt.Unbooted || slices.ContainsFunc(records, isChange)

	return hasChanged && s.Attempt.Rollout.Disruption == v1alpha1.DisruptionReboot
}

// awaitEmptyNode has the controller drain the node once more. The change may have taken minutes, in
// which someone can have uncordoned it.
func (r *run) awaitEmptyNode(ctx context.Context) error {
	s := r.members[0]
	start := r.manager.Env.Now()
	timeout := s.Attempt.Rollout.ProgressDeadline() / 2
	checks, _ := health.SplitSlow(r.checks)

	report := s.updating()
	report.RebootRequest = start.UnixMilli() // so that an earlier confirmation does not count
	r.manager.publish(s.Name, &report)

	defer r.manager.publish(s.Name, new(s.updating()))

	for !r.manager.Coordinator.RebootConfirmed(report.RebootRequest) {
		if r.manager.Env.Now().Sub(start) > timeout {
			return fmt.Errorf("not rebooted, because the controller did not find the node empty within %s", timeout)
		}

		// The watchdog gets any other failure. The boot could hide this one.
		if _, failure := health.Probe(ctx, r.watchdog, checks, false); health.IsDecisive(failure) {
			return failure
		}

		if err := r.pause(ctx); err != nil {
			return err
		}
	}

	return nil
}

// reboot restarts the host, and waits for that to end this process.
func (r *run) reboot(ctx context.Context) error {
	r.manager.Env.Log.Warn("rebooting to complete the update", "target", r.String())
	err := r.watchdog.Reboot(ctx)
	if requested, _ := r.watchdog.Rebooting(); requested && err != nil { // the shutdown may have killed the command
		r.manager.Env.Log.Warn("the reboot command failed; waiting until the deadline", "target", r.String(), "err", err)
		err = nil
	}

	for err == nil {
		err = r.pause(ctx)
	}

	return err
}
