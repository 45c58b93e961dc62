package kube

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/api/equality"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// SetRollout queues the report on the rollout of a NodeConfig. nil removes it.
func (r *Store) SetRollout(name string, report *v1alpha1.NodeRollout) {
	r.mu.Lock()
	defer r.mu.Unlock()

	_, published := r.state.rollouts()[name]
	mayNeedRemoval := published || r.rollouts[name] != nil || !r.state.synced
	if report != nil || mayNeedRemoval {
		r.rollouts[name] = report
		r.wakeups.Notify()
	}
}

// Register creates the NodeState in the background, if that is missing.
func (r *Store) Register() {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.state.required = true
	r.wakeups.Notify()
}

// Rollouts returns the names of the NodeConfigs with a queued or published report.
func (r *Store) Rollouts() []string {
	r.mu.Lock()
	defer r.mu.Unlock()

	published := slices.Collect(maps.Keys(r.state.rollouts()))
	return slices.AppendSeq(published, maps.Keys(r.rollouts))
}

// Slot returns the slot that this node can accept, if any.
func (r *Store) Slot() (v1alpha1.SlotSpec, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.state.object == nil || r.staleOwner() {
		return v1alpha1.SlotSpec{}, false
	}

	return r.state.object.OpenSlot()
}

// RebootConfirmed reports whether the controller has found the node empty since a request.
func (r *Store) RebootConfirmed(request int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	return r.state.object != nil && r.state.object.Spec.ConfirmedReboot == request
}

// Accept writes reports together with the ID of the slot. The write is conditional, so
// either the agent accepts a slot or the controller revokes it, but never both.
func (r *Store) Accept(ctx context.Context, g v1alpha1.SlotSpec, reports map[string]v1alpha1.NodeRollout) error {
	r.sending.Lock()
	defer r.sending.Unlock()

	r.mu.Lock()
	base := cmp.Or(r.state.object, &v1alpha1.NodeState{})
	r.mu.Unlock()

	if open, _ := base.OpenSlot(); !open.Equal(g) {
		return errors.New("the slot was revoked")
	}

	next := base.DeepCopy()
	if next.Status.Rollouts == nil {
		next.Status.Rollouts = map[string]v1alpha1.NodeRollout{}
	}

	next.Status.AcceptedSlotID = g.ID
	maps.Copy(next.Status.Rollouts, reports)

	patch := client.MergeFromWithOptions(base, client.MergeFromWithOptimisticLock{})
	err := r.opts.Client.PatchStatus(ctx, next, patch)
	r.opts.OnWrite(kubeclient.OutcomeOf(err))

	if err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	r.adopt(next)

	for name, report := range reports {
		r.rollouts[name] = &report
	}

	return nil
}

func (s *state) rollouts() map[string]v1alpha1.NodeRollout {
	if s.object == nil {
		return nil
	}
	return s.object.Status.Rollouts
}

// rolloutChanges returns the reports to write, and nil for those to remove. A report that this
// process has not set stays, because it may belong to an update that is about to resume.
func (r *Store) rolloutChanges() map[string]*v1alpha1.NodeRollout {
	changes := map[string]*v1alpha1.NodeRollout{}
	for name := range r.state.rollouts() {
		if r.staleOwner() && r.rollouts[name] == nil {
			changes[name] = nil
		}
	}

	if !r.state.synced {
		return changes
	}

	for name, wanted := range r.rollouts {
		published, exists := r.state.rollouts()[name]
		switch {
		case wanted == nil && !exists:
			delete(r.rollouts, name)
		case wanted == nil, !equality.Semantic.DeepEqual(published, *wanted):
			changes[name] = wanted
		}
	}

	return changes
}
