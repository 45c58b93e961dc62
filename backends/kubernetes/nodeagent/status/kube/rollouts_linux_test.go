package kube

import (
	"net/http"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
)

func TestAccept_revokedSlot(t *testing.T) {
	const name = "revoked"
	s := server(t)
	deploy(t, s)
	report := v1alpha1.NodeRollout{UID: config(t, s, name), Phase: v1alpha1.PhaseUpdating}
	a := deployedAgent(t, s, name, ModeNode)
	a.send(t, name, statusOf("waiting", 1))
	deliver := func(g v1alpha1.SlotSpec) *v1alpha1.NodeState {
		do(t, s, http.MethodPatch, "/apis/keel.tlspu.io/v1alpha1/nodestates/"+name, body{"spec": body{"slot": g}})
		await.Until(t, "the agent sees the slot", func() bool { _, open := a.Slot(); return open != g.Revoked })
		return stateOf(t, s, name)
	}
	slot := v1alpha1.SlotSpec{ID: 1, Revisions: []v1alpha1.SlotRevision{{NodeConfig: name, Revision: "r"}}}
	revoked := slot
	revoked.Revoked = true
	outdated := deliver(slot)
	deliver(revoked)
	if err := a.Accept(t.Context(), slot, map[string]v1alpha1.NodeRollout{name: report}); err == nil {
		t.Error("accepted a revoked slot")
	}

	store := a.Store
	store.mu.Lock()
	store.state.object = outdated // as if the watch were lagging
	store.mu.Unlock()
	if err := a.Accept(t.Context(), slot, map[string]v1alpha1.NodeRollout{name: report}); !apierrors.IsConflict(err) {
		t.Errorf("Accept() with a stale cache = %v, want a conflict", err)
	}
}

func TestRegister_withoutAReport(t *testing.T) {
	const name = "unselected"

	s := server(t)
	deploy(t, s)
	deployedAgent(t, s, name, ModeNode).Register()

	await.Until(t, "the NodeState exists", func() bool { return stateOf(t, s, name) != nil })
}
