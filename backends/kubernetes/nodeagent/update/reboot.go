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

// rebootIfDue reboots the host if the applied updates need that and the controller allows it. It
// then returns only on failure, and the agent continues the updates after the boot. If a reboot is
// needed but not allowed, it saves that fact and returns nil.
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

// unbootedArguments returns the kernel arguments of a NodeConfig that are already in the boot loader's files, but that
// the running kernel lacks. They need a reboot even if the NodeConfig changes no file. The result is nil unless the
// rollout allows a reboot and checks kernel arguments.
func (m *Manager) unbootedArguments(c *nodeconfig.Config) []string {
	if c.Rollout.Disruption != v1alpha1.DisruptionReboot || c.Rollout.Skips(v1alpha1.CheckKernelArguments) {
		return nil
	}

	spec, _ := c.Unpack() // the run of the NodeConfig reports this error

	return healthcheck.MissingArguments(m.Env.Root, &spec)
}

// requireArguments makes the updates in bt reboot the node if configs declare kernel arguments that
// the boot loader already has, but the running kernel lacks. The health checks then verify those
// arguments as if the updates had added them.
func (m *Manager) requireArguments(bt *batch, configs []*nodeconfig.Config) {
	before := &bt.first().Node

	for i, c := range configs {
		missing := m.unbootedArguments(c)
		isMissing := func(argument string) bool { return slices.Contains(missing, argument) }

		bt.members[i].Attempt.Unbooted = len(missing) > 0
		before.KernelArguments = slices.DeleteFunc(slices.Clone(before.KernelArguments), isMissing)
	}
}

// needsBoot reports whether the update of one NodeConfig must be tested with a reboot: its
// spec.rollout.disruption is Reboot, and it may have changed the host.
func (r *run) needsBoot(s *state) bool {
	// Read the undo log, because an earlier agent process may have made the change. An unreadable
	// log counts as a change.
	records, err := r.manager.store.watchdog(s.Name).Log().Records()
	isChange := func(record *host.UndoRecord) bool { return !record.Void && !record.IsOwn() }
	hasChanged := err != nil || s.Attempt.Unbooted || slices.ContainsFunc(records, isChange)

	return hasChanged && s.Attempt.Rollout.Disruption == v1alpha1.DisruptionReboot
}

// awaitEmptyNode asks the controller to drain the node once more before a reboot, and waits for the confirmation.
// Applying the change may have taken minutes, during which someone may have uncordoned the node.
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
			return fmt.Errorf("the node was not rebooted, because the controller did not find the node empty within %s", timeout)
		}

		// Stop at once on a decisive failure, because the reboot could hide it. Probe passes all other failures to the
		// watchdog.
		if _, failure := health.Probe(ctx, r.watchdog, checks, false); health.IsDecisive(failure) {
			return failure
		}

		if err := r.pause(ctx); err != nil {
			return err
		}
	}

	return nil
}

// reboot reboots the host, and waits for the shutdown to end this process. It returns only if the reboot cannot be
// requested or the update is interrupted.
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
