package controller

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/kata"
)

// machineKind is the kind of 5-Spot's machines.
const machineKind = "ScheduledMachine"

// machineGroup is the version of ScheduledMachines that is read.
func machineGroup() schema.GroupVersion {
	return schema.GroupVersion{Group: "5spot.finos.org", Version: "v1beta1"}
}

// A machineObject is a ScheduledMachine as received. Another version of 5-Spot may have
// other fields, so that each object is decoded by itself.
type machineObject struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`

	Spec   json.RawMessage `json:"spec"`
	Status json.RawMessage `json:"status"`
}

// DeepCopyObject shares the raw parts, which never change.
func (o *machineObject) DeepCopyObject() runtime.Object {
	c := *o
	o.DeepCopyInto(&c.ObjectMeta)
	return &c
}

// A machine is what is needed of a ScheduledMachine.
type machine struct {
	namespace, name string
	uid             types.UID
	created         time.Time

	cluster string    // spec.clusterName
	secret  secretKey // spec.kubeconfigSecretRef; empty: found by the name of the cluster
	kata    bool      // it declares a reference, and is not deleted
	ref     kata.Ref
	active  bool      // status.phase
	node    string    // status.nodeRef
	nodeUID types.UID // empty: any
	err     string    // why it is invalid
}

// A secretKey names a value in a Secret beside a ScheduledMachine.
type secretKey struct{ Name, Key string }

func newMachine(o metav1.Object) *machine {
	m := &machine{namespace: o.GetNamespace(), name: o.GetName(), uid: o.GetUID(), created: o.GetCreationTimestamp().Time}
	raw, ok := o.(*machineObject)
	if !ok {
		return m
	}
	var spec struct {
		ClusterName         string
		KubeconfigSecretRef secretKey
		Kata                *kata.Ref
	}
	var status struct {
		Phase   string
		NodeRef struct {
			Name string
			UID  types.UID
		}
	}
	for field, into := range map[string]any{"spec": &spec, "status": &status} {
		data := raw.Spec
		if field == "status" {
			data = raw.Status
		}
		if len(data) == 0 {
			continue
		}
		if err := json.Unmarshal(data, into); err != nil {
			m.err = fmt.Sprintf("%s: %v", field, err)
		}
	}
	m.cluster, m.secret = spec.ClusterName, spec.KubeconfigSecretRef
	m.active, m.node, m.nodeUID = status.Phase == "Active", status.NodeRef.Name, status.NodeRef.UID
	if spec.Kata != nil && o.GetDeletionTimestamp() == nil {
		m.kata, m.ref = true, *spec.Kata
		m.ref.Namespace = cmp.Or(m.ref.Namespace, kata.DefaultNamespace)
		m.ref.Key = cmp.Or(m.ref.Key, kata.DefaultKey)
		m.ref.RestartService = cmp.Or(m.ref.RestartService, kata.DefaultService)
		if err := m.ref.Validate(); err != nil && m.err == "" {
			m.err = "spec.kata." + err.Error()
		}
	}
	m.kata = m.kata || m.err != "" // what cannot be read declares nothing else
	return m
}

// has reports whether a Node with the right name is that of the machine. It is not if it was
// created again since.
func (m *machine) has(n *node) bool { return m.nodeUID == "" || m.nodeUID == n.uid }

func sameMachine(a, b *machine) bool { return *a == *b }

// title is the value of OwnerAnnotation: "ScheduledMachine NAMESPACE/CLUSTER/NAME".
func (m *machine) title() string { return titles(m.namespace, m.cluster) + m.name }

// titles returns the beginning of the titles of all machines of a cluster.
func titles(namespace, cluster string) string {
	return machineKind + " " + namespace + "/" + cluster + "/"
}

// owner returns the declaration. Only an active machine changes its Node: in other phases
// 5-Spot creates or removes it.
func (m *machine) owner() owner {
	return owner{title: m.title(), ref: m.ref, idle: m.err != "" || !m.active || m.node == "", alone: true}
}
