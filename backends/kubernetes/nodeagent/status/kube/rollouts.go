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

// SetRollout queues this node's report on the rollout of a NodeConfig. A nil report removes the entry.
func (st *Store) SetRollout(name string, report *v1alpha1.NodeRollout) {
	st.mu.Lock()
	defer st.mu.Unlock()

	_, published := st.state.rollouts()[name]
	mayNeedRemoval := published || st.rollouts[name] != nil || !st.state.synced
	if report != nil || mayNeedRemoval {
		st.rollouts[name] = report
		st.wakeups.Notify()
	}
}

// Register makes the Store create the NodeState in the background, even if the node has nothing to report.
func (st *Store) Register() {
	st.mu.Lock()
	defer st.mu.Unlock()

	st.state.required = true
	st.wakeups.Notify()
}

// Rollouts returns the names of the NodeConfigs with a queued or published report.
func (st *Store) Rollouts() []string {
	st.mu.Lock()
	defer st.mu.Unlock()

	published := slices.Collect(maps.Keys(st.state.rollouts()))
	return slices.AppendSeq(published, maps.Keys(st.rollouts))
}

// Slot returns the permission to update (the slot) that the controller offers this node, if there is one that the node
// has not accepted yet.
func (st *Store) Slot() (v1alpha1.SlotSpec, bool) {
	st.mu.Lock()
	defer st.mu.Unlock()

	if st.state.object == nil || st.staleOwner() {
		return v1alpha1.SlotSpec{}, false
	}

	return st.state.object.OpenSlot()
}

// RebootConfirmed reports whether the controller has confirmed the given reboot request, which it does once the node is
// drained.
func (st *Store) RebootConfirmed(request int64) bool {
	st.mu.Lock()
	defer st.mu.Unlock()

	return st.state.object != nil && st.state.object.Spec.ConfirmedReboot == request
}

// Accept tells the controller that this node is starting the update that s permits. It writes s.ID
// and reports to the NodeState. The write fails if the NodeState has changed, so an update cannot
// start after the controller has withdrawn its permission.
func (st *Store) Accept(ctx context.Context, s v1alpha1.SlotSpec, reports map[string]v1alpha1.NodeRollout) error {
	st.sending.Lock()
	defer st.sending.Unlock()

	st.mu.Lock()
	base := cmp.Or(st.state.object, &v1alpha1.NodeState{})
	st.mu.Unlock()

	if open, _ := base.OpenSlot(); !open.Equal(s) {
		return errors.New("the slot was revoked")
	}

	next := base.DeepCopy()
	if next.Status.Rollouts == nil {
		next.Status.Rollouts = map[string]v1alpha1.NodeRollout{}
	}

	next.Status.AcceptedSlotID = s.ID
	maps.Copy(next.Status.Rollouts, reports)

	patch := client.MergeFromWithOptions(base, client.MergeFromWithOptimisticLock{})
	err := st.opts.Client.PatchStatus(ctx, next, patch)
	st.opts.OnWrite(kubeclient.OutcomeOf(err))

	if err != nil {
		return err
	}

	st.mu.Lock()
	defer st.mu.Unlock()

	st.adopt(next)

	for name, report := range reports {
		st.rollouts[name] = &report
	}

	return nil
}

func (s *state) rollouts() map[string]v1alpha1.NodeRollout {
	if s.object == nil {
		return nil
	}
	return s.object.Status.Rollouts
}

// rolloutChanges returns the merge patch for status.rollouts of the NodeState, where the node
// reports its progress with each NodeConfig. A nil value removes a report. Reports that an earlier
// agent process wrote for this Node are kept, because their update may be about to resume.
func (st *Store) rolloutChanges() map[string]*v1alpha1.NodeRollout {
	changes := map[string]*v1alpha1.NodeRollout{}
	for name := range st.state.rollouts() {
		if st.staleOwner() && st.rollouts[name] == nil {
			changes[name] = nil
		}
	}

	if !st.state.synced {
		return changes
	}

	for name, wanted := range st.rollouts {
		published, exists := st.state.rollouts()[name]
		switch {
		case wanted == nil && !exists:
			delete(st.rollouts, name)
		case wanted == nil, !equality.Semantic.DeepEqual(published, *wanted):
			changes[name] = wanted
		}
	}

	return changes
}
