package kube

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
)

// dataStore caches the referenced ConfigMaps and Secrets, with one watch for each object.
type dataStore struct {
	start      func(kubeclient.Watch) (stop func()) // set by Cache.Start
	namespaces []string                             // allowed namespaces
	changed    func()
	log        *slog.Logger

	mu       sync.Mutex
	watches  map[string]*dataWatch // by key
	modified map[string]bool       // keys changed since the last drain
}

// maxDenials is the number of consecutive 403 responses after which access counts as revoked. That many responses take
// about ten seconds.
const maxDenials = 7

// A dataWatch is one watched ConfigMap or Secret.
type dataWatch struct {
	stop func()
	mu   sync.Mutex
	data *v1alpha1.Data // nil if the object does not exist
	err  error          // set while the state of the object is unknown
	last error          // from the last request

	denials int // consecutive 403 responses
}

// watch starts a watch for each key that has none, and stops the watches of all other keys.
func (d *dataStore) watch(keys []string) {
	d.mu.Lock()
	defer d.mu.Unlock()

	wanted := map[string]bool{}
	for _, key := range keys {
		wanted[key] = true

		if d.watches[key] != nil || d.checkNamespace(key) != nil {
			continue
		}

		w := &dataWatch{err: fmt.Errorf("%s %w", key, source.ErrNotSynced)}
		d.watches[key] = w
		w.stop = d.start(d.newWatch(key, w))
	}

	for key, w := range d.watches {
		if !wanted[key] {
			w.stop()
			delete(d.watches, key)
			delete(d.modified, key)
		}
	}
}

// find implements Cache.Data.
func (d *dataStore) find(key string) (*v1alpha1.Data, error) {
	if err := d.checkNamespace(key); err != nil {
		return nil, err
	}

	d.mu.Lock()
	w := d.watches[key]
	d.mu.Unlock()

	if w == nil {
		return nil, fmt.Errorf("%s %w", key, source.ErrNotSynced)
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	return w.data, w.err
}

// drain returns the keys that changed since the last call.
func (d *dataStore) drain() []string {
	d.mu.Lock()
	defer d.mu.Unlock()

	keys := slices.Sorted(maps.Keys(d.modified))
	clear(d.modified)
	return keys
}

// checkNamespace rejects keys outside the allowed namespaces.
func (d *dataStore) checkNamespace(key string) error {
	_, namespace, _ := split(key)
	if slices.Contains(d.namespaces, namespace) {
		return nil
	}

	return fmt.Errorf("%s is not in an allowed namespace: add %s to source-namespaces (now %s) and give the agent's ServiceAccount get, list and watch there",
		key, namespace, cmp.Or(strings.Join(d.namespaces, ", "), "none"))
}

// split parses the result of v1alpha1.Data.Key.
func split(key string) (kind, namespace, name string) {
	kind, rest, _ := strings.Cut(key, " ")
	namespace, name, _ = strings.Cut(rest, "/")
	return kind, namespace, name
}

func (d *dataStore) newWatch(key string, w *dataWatch) kubeclient.Watch {
	kind, namespace, name := split(key)
	watch := kubeclient.Watch{
		Group:     corev1.SchemeGroupVersion,
		Namespace: namespace,
		Name:      name,
		OnResult:  func(err error) { d.onResult(key, w, err) },
	}

	if kind == v1alpha1.SecretKind {
		watch.Resource = "secrets"
		watch.Example = &corev1.Secret{}

		watch.Store = &kubeclient.ObjectStore[corev1.Secret]{
			OnChange: func(s *corev1.Secret, synced bool) { d.store(key, w, fromSecret(s), synced) },
		}

		return watch
	}

	watch.Resource = "configmaps"
	watch.Example = &corev1.ConfigMap{}

	watch.Store = &kubeclient.ObjectStore[corev1.ConfigMap]{
		OnChange: func(c *corev1.ConfigMap, synced bool) { d.store(key, w, FromConfigMap(c), synced) },
	}

	return watch
}

// store caches the content of a watched ConfigMap or Secret.
func (d *dataStore) store(key string, w *dataWatch, data *v1alpha1.Data, synced bool) {
	w.mu.Lock()
	w.data = data
	if synced || data != nil {
		w.err = nil
	}
	w.mu.Unlock()

	d.markChanged(key)
}

// onResult logs and stores the result of a request to watch a ConfigMap or Secret. The cached content survives outages
// and server errors, but is dropped when access is revoked. An API server that is starting briefly denies all requests,
// so only repeated denials count as a revocation.
func (d *dataStore) onResult(key string, w *dataWatch, err error) {
	w.mu.Lock()
	before := w.last
	previousState := fmt.Sprint(w.err)
	w.recordResult(key, err)
	modified := fmt.Sprint(w.err) != previousState
	w.mu.Unlock()

	kubeclient.LogChange(d.log, key, before, err)

	if modified {
		d.markChanged(key)
	}
}

// recordResult updates w.data and w.err after a request, by the rules of onResult. The caller holds w.mu.
func (w *dataWatch) recordResult(key string, err error) {
	w.last = err
	known := w.err == nil

	if errors.As(err, new(*kubeclient.ForbiddenError)) {
		w.denials++
		if !known || w.denials >= maxDenials {
			w.data = nil
			w.err = err
		}

		return
	}

	w.denials = 0
	if err == nil || known { // known data stays valid during an outage
		return
	}

	if errors.As(err, new(apierrors.APIStatus)) {
		w.err = err
	} else {
		w.err = fmt.Errorf("%s %w: %w", key, source.ErrNotSynced, err)
	}
}

// markChanged records that an object has changed.
func (d *dataStore) markChanged(key string) {
	d.mu.Lock()
	if d.watches[key] != nil {
		d.modified[key] = true
	}
	d.mu.Unlock()

	d.changed()
}

// FromConfigMap converts a ConfigMap to the data that templates use. It returns nil if c is nil.
func FromConfigMap(c *corev1.ConfigMap) *v1alpha1.Data {
	if c == nil {
		return nil
	}

	d := named(v1alpha1.ConfigMapKind, c.ObjectMeta)
	for key, value := range c.BinaryData {
		d.Values[key] = string(value)
	}

	for key, value := range c.Data {
		d.Values[key] = value
	}

	return d
}

func fromSecret(s *corev1.Secret) *v1alpha1.Data {
	if s == nil {
		return nil
	}

	d := named(v1alpha1.SecretKind, s.ObjectMeta)
	for key, value := range s.Data {
		d.Values[key] = string(value)
	}

	return d
}

func named(kind string, m metav1.ObjectMeta) *v1alpha1.Data {
	return &v1alpha1.Data{
		Kind:            kind,
		Namespace:       m.Namespace,
		Name:            m.Name,
		UID:             m.UID,
		ResourceVersion: m.ResourceVersion,
		Values:          map[string]string{},
	}
}
