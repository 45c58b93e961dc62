package controller

import (
	"fmt"
	"maps"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// A table is the store of a kubeclient.Feed. It keeps a row for each object, and hands the
// changes to the loop. Rows are never changed, only replaced.
type table[T any] struct {
	// row returns what is needed of an object.
	row func(metav1.Object) *T
	// same reports whether a new row says nothing new, such as after a heartbeat.
	same func(a, b *T) bool
	wake func() // called after each change

	mu      sync.Mutex
	rows    map[string]*T     // by key
	known   map[string]string // resourceVersions
	changes map[string]*T     // not taken yet; nil: gone
	synced  bool
}

// key returns "name" or "namespace/name".
func key(o metav1.Object) string {
	if o.GetNamespace() != "" {
		return o.GetNamespace() + "/" + o.GetName()
	}
	return o.GetName()
}

// take moves the changes since the last call to rows, and returns their keys. synced is
// false until all objects were read once.
func (t *table[T]) take(rows map[string]*T) (changed []string, synced bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, row := range t.changes {
		changed = append(changed, key)
		if row == nil {
			delete(rows, key)
		} else {
			rows[key] = row
		}
	}
	clear(t.changes)
	return changed, t.synced
}

// get returns the newest row of an object, nil if it is gone, with its resourceVersion. A
// write that is based on the row sends this version, so that the server refuses it after any
// later change.
func (t *table[T]) get(key string) (row *T, version string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.rows[key], t.known[key]
}

// learn stores the answer to a write, and returns the newest row. The watch may still report
// an older state, which is then ignored. If it has already reported a newer one, or the
// deletion, the answer is not stored.
func (t *table[T]) learn(o metav1.Object) *T {
	t.mu.Lock()
	defer t.mu.Unlock()
	key := key(o)
	if t.rows[key] == nil {
		return t.row(o)
	}
	if !kubeclient.Newer(t.known[key], o.GetResourceVersion()) {
		if t.put(o) {
			t.wake() // the watch will not report it as a change
		}
	}
	return t.rows[key]
}

// put stores an object and reports whether that is a change.
func (t *table[T]) put(o metav1.Object) bool {
	key := key(o)
	if t.rows == nil {
		t.rows, t.known, t.changes = map[string]*T{}, map[string]string{}, map[string]*T{}
	}
	t.known[key] = o.GetResourceVersion()
	row, before := t.row(o), t.rows[key]
	if before != nil && t.same(before, row) {
		return false
	}
	t.rows[key], t.changes[key] = row, row
	return true
}

func (t *table[T]) drop(key string) {
	delete(t.rows, key)
	delete(t.known, key)
	t.changes[key] = nil
}

// Add stores an object that is new or changed.
func (t *table[T]) Add(v any) error {
	o, ok := v.(metav1.Object)
	if !ok {
		return fmt.Errorf("a %T has no metadata", v)
	}
	t.mu.Lock()
	changed := !kubeclient.Newer(t.known[key(o)], o.GetResourceVersion()) && t.put(o)
	t.mu.Unlock()
	if changed {
		t.wake()
	}
	return nil
}

// Update is Add.
func (t *table[T]) Update(v any) error { return t.Add(v) }

// Delete forgets an object.
func (t *table[T]) Delete(v any) error {
	o, ok := v.(metav1.Object)
	if !ok {
		return fmt.Errorf("a %T has no metadata", v)
	}
	t.mu.Lock()
	if t.rows[key(o)] != nil {
		t.drop(key(o))
	}
	t.mu.Unlock()
	t.wake()
	return nil
}

// Replace stores a complete list, as at the start and after a broken watch.
func (t *table[T]) Replace(list []any, _ string) error {
	t.mu.Lock()
	gone := maps.Clone(t.rows)
	for _, v := range list {
		if o, ok := v.(metav1.Object); ok {
			t.put(o)
			delete(gone, key(o))
		}
	}
	for key := range gone {
		t.drop(key)
	}
	t.synced = true
	t.mu.Unlock()
	t.wake()
	return nil
}

// Resync does nothing.
func (t *table[T]) Resync() error { return nil }

// Transformer drops the largest part that nobody needs as soon as an object is decoded.
func (t *table[T]) Transformer() cache.TransformFunc {
	return func(v any) (any, error) {
		if o, ok := v.(metav1.Object); ok {
			o.SetManagedFields(nil)
		}
		return v, nil
	}
}
