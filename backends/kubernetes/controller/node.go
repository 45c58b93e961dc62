package controller

import (
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/kata"
)

// OwnerAnnotation names whose reference a Node has: "KataConfig kata". Agents ignore it.
const OwnerAnnotation = "keel.tlspu.io/kata-config-owner"

// A node is what the controller keeps of a Node.
type node struct {
	uid     types.UID
	created time.Time
	labels  labels.Set
	ready   bool
	seen    time.Time // when this controller first saw this state
	marks
}

// marks are the annotations for the delivery of kata configurations.
type marks struct{ ref, owner, applied, restarted string }

func newNode(o metav1.Object, now time.Time) *node {
	a := o.GetAnnotations()
	n := &node{
		uid: o.GetUID(), created: o.GetCreationTimestamp().Time, labels: o.GetLabels(), seen: now,
		marks: marks{ref: a[kata.RefAnnotation], owner: a[OwnerAnnotation], applied: a[kata.AppliedAnnotation], restarted: a[kata.RestartedAnnotation]},
	}
	if o, ok := o.(*nodeObject); ok {
		for _, c := range o.Status.Conditions {
			n.ready = n.ready || c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
		}
	}
	return n
}

func sameNode(a, b *node) bool {
	return a.uid == b.uid && a.ready == b.ready && a.marks == b.marks && maps.Equal(a.labels, b.labels)
}

// A nodeObject is a Node as received, without the parts that are not needed. The names of
// its images alone are most of a Node.
type nodeObject struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`

	Status struct {
		Conditions []corev1.NodeCondition `json:"conditions"`
	} `json:"status"`
}

// DeepCopyObject shares the conditions, which never change.
func (o *nodeObject) DeepCopyObject() runtime.Object {
	c := *o
	o.DeepCopyInto(&c.ObjectMeta)
	return &c
}
