package apiserver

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
)

// ErrPending says that it is unknown whether an object exists: its watch has just
// begun, or the API server is unreachable.
var ErrPending = errors.New("is not read yet")

// data watches the requested ConfigMaps and Secrets, with one watch for each.
type data struct {
	follow     func(kubeclient.Watch) (stop func()) // set by Cluster.Start
	namespaces []string                             // that the agent may read
	changed    func()
	log        *slog.Logger

	mu      sync.Mutex
	watches map[string]*datum // by title
	renewed map[string]bool   // titles of those that changed since taken
}

// enough is the number of consecutive refusals that count as a lost permission. With
// back-off they take about ten seconds.
const enough = 7

// A datum is one watched ConfigMap or Secret.
type datum struct {
	stop func()
	mu   sync.Mutex
	data *v1alpha1.Data // nil: does not exist
	err  error          // why it is unknown
	last error          // of the last request

	refusals int // consecutive refusals
}

// want follows the objects of these titles, "Secret ns/name", and stops following
// all others.
func (d *data) want(titles []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	wanted := map[string]bool{}
	for _, title := range titles {
		wanted[title] = true
		if d.watches[title] != nil || d.outside(title) != nil {
			continue
		}
		w := &datum{err: fmt.Errorf("%s %w", title, ErrPending)}
		d.watches[title] = w
		w.stop = d.follow(d.feed(title, w))
	}
	for title, w := range d.watches {
		if !wanted[title] {
			w.stop()
			delete(d.watches, title)
			delete(d.renewed, title)
		}
	}
}

// find returns a watched object, or nil if it does not exist. The error says that it
// must not be read or is unknown.
func (d *data) find(title string) (*v1alpha1.Data, error) {
	if err := d.outside(title); err != nil {
		return nil, err
	}
	d.mu.Lock()
	w := d.watches[title]
	d.mu.Unlock()
	if w == nil {
		return nil, fmt.Errorf("%s %w", title, ErrPending)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.data, w.err
}

// taken returns the titles of those that changed since the last call.
func (d *data) taken() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	titles := slices.Sorted(maps.Keys(d.renewed))
	clear(d.renewed)
	return titles
}

// outside returns an error if an object must not be read.
func (d *data) outside(title string) error {
	_, namespace, _ := split(title)
	if slices.Contains(d.namespaces, namespace) {
		return nil
	}
	return fmt.Errorf("%s is outside the namespaces that the agent reads: add %s to source-namespaces (now %s) and give the agent's ServiceAccount get, list and watch there",
		title, namespace, cmp.Or(strings.Join(d.namespaces, ", "), "none"))
}

// split splits a title of v1alpha1.Data.
func split(title string) (kind, namespace, name string) {
	kind, rest, _ := strings.Cut(title, " ")
	namespace, name, _ = strings.Cut(rest, "/")
	return kind, namespace, name
}

func (d *data) feed(title string, w *datum) kubeclient.Watch {
	kind, namespace, name := split(title)
	f := kubeclient.Watch{Group: corev1.SchemeGroupVersion, Namespace: namespace, Name: name, OnResult: func(err error) { d.answered(title, w, err) }}
	if kind == v1alpha1.SecretKind {
		f.Resource, f.Example = "secrets", &corev1.Secret{}
		f.Store = &kubeclient.ObjectStore[corev1.Secret]{OnChange: func(s *corev1.Secret, synced bool) { d.take(title, w, fromSecret(s), synced) }}
		return f
	}
	f.Resource, f.Example = "configmaps", &corev1.ConfigMap{}
	f.Store = &kubeclient.ObjectStore[corev1.ConfigMap]{OnChange: func(c *corev1.ConfigMap, synced bool) { d.take(title, w, fromConfigMap(c), synced) }}
	return f
}

// take stores the content of an object.
func (d *data) take(title string, w *datum, data *v1alpha1.Data, synced bool) {
	w.mu.Lock()
	w.data = data
	if synced || data != nil {
		w.err = nil
	}
	w.mu.Unlock()
	d.renew(title)
}

// answered records the result of a request for an object. A refusal is an answer.
// "Forbidden" applies to a known object too: the permission was revoked. But a server
// that has just started knows no permissions for some seconds, so only repeated
// refusals count. During an outage or a server error the known content stays.
func (d *data) answered(title string, w *datum, err error) {
	w.mu.Lock()
	before, was := w.last, fmt.Sprint(w.err)
	w.last = err
	forbidden, answer := (*kubeclient.ForbiddenError)(nil), apierrors.APIStatus(nil)
	if errors.As(err, &forbidden) {
		w.refusals++
	} else {
		w.refusals = 0
	}
	switch {
	case err == nil:
	case w.refusals > 0 && w.refusals < enough && w.err == nil:
	case w.refusals > 0:
		w.data, w.err = nil, err
	case w.err == nil:
	case errors.As(err, &answer):
		w.err = err
	default:
		w.err = fmt.Errorf("%s %w: %w", title, ErrPending, err)
	}
	renewed := fmt.Sprint(w.err) != was
	w.mu.Unlock()
	kubeclient.LogChange(d.log, title, before, err)
	if renewed {
		d.renew(title)
	}
}

// renew records that an object has changed.
func (d *data) renew(title string) {
	d.mu.Lock()
	if d.watches[title] != nil {
		d.renewed[title] = true
	}
	d.mu.Unlock()
	d.changed()
}

func fromConfigMap(c *corev1.ConfigMap) *v1alpha1.Data {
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
		Kind: kind, Namespace: m.Namespace, Name: m.Name, UID: m.UID, ResourceVersion: m.ResourceVersion, Values: map[string]string{},
	}
}
