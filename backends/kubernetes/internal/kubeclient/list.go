package kubeclient

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// List is a Kubernetes list with items of type T. Use it with a type that decodes only some fields of an object.
type List[T any, P interface {
	*T
	runtime.Object
}] struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`

	Items []T `json:"items"`
}

// DeepCopyObject implements runtime.Object.
func (l *List[T, P]) DeepCopyObject() runtime.Object {
	c := &List[T, P]{TypeMeta: l.TypeMeta, Items: make([]T, len(l.Items))}
	l.DeepCopyInto(&c.ListMeta)

	for i := range l.Items {
		item := P(&l.Items[i])
		c.Items[i] = *item.DeepCopyObject().(P)
	}

	return c
}
