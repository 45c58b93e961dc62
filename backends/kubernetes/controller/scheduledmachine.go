package controller

import (
	"cmp"
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/kata"
)

func machineGVK() schema.GroupVersionKind {
	return schema.GroupVersionKind{Group: "5spot.finos.org", Version: "v1beta1", Kind: "ScheduledMachine"}
}

// machineScope returns the value that identifies all ScheduledMachines of one workload cluster. A
// reconciler compares it with a Node's owner annotation, to leave the Nodes of other owners alone.
func machineScope(cluster client.ObjectKey) ownerScope {
	return ownerScope{Kind: machineGVK().Kind, Namespace: cluster.Namespace, Cluster: cluster.Name}
}

// scheduledMachine holds the fields that Keel reads from a 5-Spot ScheduledMachine. Objects
// are decoded one at a time, so one with an unexpected schema does not affect the others.
type scheduledMachine struct {
	Spec struct {
		ClusterName         string
		KubeconfigSecretRef secretKeyRef
		Kata                *kata.Ref
	}
	Status struct {
		Phase   string
		NodeRef corev1.ObjectReference
	}

	object *unstructured.Unstructured
	claim  *claim // nil if the machine requests no delivery
}

// secretKeyRef selects a key of a Secret in the ScheduledMachine's namespace.
type secretKeyRef struct {
	Name string
	Key  string
}

// newScheduledMachine decodes a ScheduledMachine. If the machine is invalid, the delivery of its containerd drop-in is
// paused, which leaves its Node unchanged.
func newScheduledMachine(obj *unstructured.Unstructured) *scheduledMachine {
	m := &scheduledMachine{object: obj}

	data, err := json.Marshal(obj.Object)
	if err == nil {
		err = json.Unmarshal(data, m)
	}

	wantsDelivery := m.Spec.Kata != nil && obj.GetDeletionTimestamp() == nil
	if err == nil && !wantsDelivery {
		return m
	}

	m.claim = &claim{
		owner:     ownerRef{machineScope(m.cluster()), obj.GetName()},
		exclusive: true,
		// In any other phase, 5-Spot is creating or removing the Node.
		paused: m.Status.Phase != "Active" || m.Status.NodeRef.Name == "",
	}
	if err == nil {
		m.claim.ref, err = m.kataRef()
	}

	if err != nil {
		m.claim.paused = true
		m.claim.source = sourceStatus{reason: reasonInvalidReference, message: err.Error()}
	}

	return m
}

// kataRef returns spec.kata with defaults applied.
func (m *scheduledMachine) kataRef() (kata.Ref, error) {
	ref := *m.Spec.Kata
	ref.Namespace = cmp.Or(ref.Namespace, kata.DefaultNamespace)
	ref.Key = cmp.Or(ref.Key, kata.DefaultKey)
	ref.RestartService = cmp.Or(ref.RestartService, kata.DefaultService)

	if err := ref.Validate(); err != nil {
		return ref, fmt.Errorf("spec.kata.%w", err)
	}

	return ref, nil
}

func (m *scheduledMachine) cluster() client.ObjectKey {
	return client.ObjectKey{Namespace: m.object.GetNamespace(), Name: m.Spec.ClusterName}
}

// hasNode reports whether n is the machine's Node, and not a later Node with the same name.
func (m *scheduledMachine) hasNode(n *nodeInfo) bool {
	ref := &m.Status.NodeRef
	if n == nil || ref.Name != n.name {
		return false
	}

	return ref.UID == "" || ref.UID == n.uid
}

// oldestMachineClaim decides which ScheduledMachine's containerd drop-in n gets. It returns the
// request of the oldest machine whose nodeRef names n. Failing that, it returns the request of n's
// current owner if that machine's nodeRef is empty, and otherwise nil.
//
// The machines must be sorted oldest first, and each must request a drop-in.
func oldestMachineClaim(machines []*scheduledMachine, n *nodeInfo) (previous *claim) {
	owner := n.ownership().ownerRef
	for _, m := range machines {
		if m.hasNode(n) {
			return m.claim
		}
		if m.Status.NodeRef.Name == "" && m.claim.owner == owner {
			previous = m.claim
		}
	}

	return previous
}
