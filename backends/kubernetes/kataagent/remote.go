package kataagent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// A remote is the API server as one agent knows it. It watches the Node. It reads the
// source when the Node changes and after each poll, or watches it where that is allowed.
type remote struct {
	client *kubeclient.Client
	name   string // of the Node
	poll   time.Duration
	now    func() time.Time
	woken  chan struct{} // has an element if something else must be delivered

	mu     sync.Mutex
	uid    types.UID // of the Node
	own    *node     // last state of the watch; nil: unknown or deleted
	other  bool      // since the last call of changed
	failed error     // last error of the watch
	read   *reading
}

// A reading is the last known content of a source.
type reading struct {
	ref     kata.Ref
	content []byte
	at      time.Time // when it was read; zero: not yet
	stop    func()    // ends its watch
	watched bool      // the watch reports each change
}

// connect returns the remote for a Node. It sends nothing.
func connect(kubeconfig, name, version string, poll time.Duration, now func() time.Time, log *slog.Logger) (*remote, error) {
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, corev1.SchemeGroupVersion)
	scheme.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.Node{}, &corev1.NodeList{}, &corev1.ConfigMap{}, &corev1.ConfigMapList{},
		&corev1.Secret{}, &corev1.SecretList{}, &corev1.Event{})
	client, err := kubeclient.Connect(kubeconfig, kubeclient.Options{Agent: "keel-kata-agent/" + version, Name: name, Scheme: scheme, Log: log})
	if err != nil {
		return nil, err
	}
	return &remote{client: client, name: name, poll: poll, now: now, woken: make(chan struct{}, 1)}, nil
}

// start watches the Node until ctx ends.
func (r *remote) start(ctx context.Context) {
	r.client.StartWatch(ctx, kubeclient.Watch{
		Group: corev1.SchemeGroupVersion, Resource: "nodes", Name: r.name, Example: &corev1.Node{}, Primary: true,
		Store: &kubeclient.ObjectStore[corev1.Node]{OnChange: func(n *corev1.Node, _ bool) { r.take(ctx, n) }},
		OnResult: func(err error) {
			r.client.RecordResult("nodes "+r.name, err)
			r.mu.Lock()
			defer r.mu.Unlock()
			r.failed = err
		},
	})
}

// take stores the Node. It wakes the agent only for a new reference: the agent's own
// records must not end the back-off of a restart.
func (r *remote) take(ctx context.Context, n *corev1.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.own
	if r.own = nil; n != nil {
		own := nodeOf(n.ObjectMeta)
		r.own, r.uid = &own, n.UID
	}
	if before != nil && r.own != nil && maps.Equal(before.keys, r.own.keys) {
		return
	}
	if r.read != nil && !r.read.watched {
		r.read.at = time.Time{}
	}
	if before == nil || r.own == nil || before.keys[kata.RefAnnotation] != r.own.keys[kata.RefAnnotation] {
		r.follow(ctx)
		r.wake()
	}
}

// changed reports whether something else must be delivered since the last call.
func (r *remote) changed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	was := r.other
	r.other = false
	return was
}

func (r *remote) wake() {
	r.other = true
	select {
	case r.woken <- struct{}{}:
	default: // there is an element already
	}
}

// nodeOf returns what the agent uses of a Node.
func nodeOf(m metav1.ObjectMeta) node {
	n := node{version: m.ResourceVersion, keys: map[string]string{}}
	if value, ok := m.Labels[kata.Label]; ok {
		n.keys[kata.Label] = value
	}
	for _, key := range []string{kata.RefAnnotation, kata.AppliedAnnotation, kata.RestartedAnnotation} {
		if value, ok := m.Annotations[key]; ok {
			n.keys[key] = value
		}
	}
	return n
}

// follow watches the source that the Node names. Most agents may only read it: after the
// first refusal it is polled.
func (r *remote) follow(ctx context.Context) {
	if r.read != nil {
		r.read.stop()
		r.read = nil
	}
	if r.own == nil {
		return
	}
	ref, err := kata.ParseRef(r.own.keys[kata.RefAnnotation])
	if err != nil {
		return
	}
	read := &reading{ref: ref}
	taken := func(content []byte) {
		r.mu.Lock()
		defer r.mu.Unlock()
		read.content, read.at, read.watched = content, r.now(), true
		r.wake()
	}
	f := kubeclient.Watch{Group: corev1.SchemeGroupVersion, Resource: resource(ref), Namespace: ref.Namespace, Name: ref.Name}
	if ref.Kind == kata.Secret {
		f.Example = &corev1.Secret{}
		f.Store = &kubeclient.ObjectStore[corev1.Secret]{OnChange: func(s *corev1.Secret, _ bool) { taken(fromSecret(s, ref.Key)) }}
	} else {
		f.Example = &corev1.ConfigMap{}
		f.Store = &kubeclient.ObjectStore[corev1.ConfigMap]{OnChange: func(c *corev1.ConfigMap, _ bool) { taken(fromConfigMap(c, ref.Key)) }}
	}
	f.OnResult = func(err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if forbidden := (*kubeclient.ForbiddenError)(nil); errors.As(err, &forbidden) {
			read.stop()
		}
		if err != nil {
			read.watched = false
		}
	}
	r.read = read
	read.stop = r.client.StartWatch(ctx, f)
}

func resource(ref kata.Ref) string {
	if ref.Kind == kata.Secret {
		return "secrets"
	}
	return "configmaps"
}

// fromSecret returns the content of a key, or nil if there is none.
func fromSecret(s *corev1.Secret, key string) []byte {
	if s == nil {
		return nil
	}
	return present(s.Data, key)
}

func fromConfigMap(c *corev1.ConfigMap, key string) []byte {
	if c == nil {
		return nil
	}
	if text, ok := c.Data[key]; ok {
		return append([]byte{}, text...)
	}
	return present(c.BinaryData, key)
}

// present returns the value of a key: not nil if the key exists.
func present(values map[string][]byte, key string) []byte {
	value, ok := values[key]
	if ok && value == nil {
		return []byte{}
	}
	return value
}

// node returns the state of the watch. It asks if that may be old, or if the agent may not
// watch. During an outage it asks nothing: thousands of agents would.
func (r *remote) node(ctx context.Context, fresh bool) (node, error) {
	r.mu.Lock()
	own, failed := r.own, r.failed
	r.mu.Unlock()
	switch forbidden := (*kubeclient.ForbiddenError)(nil); {
	case fresh, errors.As(failed, &forbidden):
	case failed != nil:
		return node{}, failed
	case own != nil:
		return *own, nil
	}
	n, err := r.ask(ctx, r.client.Group(corev1.SchemeGroupVersion).Get(), "get")
	if kubeclient.IsObjectNotFound(err) {
		err = fmt.Errorf("the cluster has no Node %s: is node-name right? %w", r.name, err)
	}
	return n, err
}

// ask sends a request about the Node and returns its new state.
func (r *remote) ask(ctx context.Context, request *rest.Request, verb string) (node, error) {
	// Most of a Node is of no use here.
	request.Resource("nodes").Name(r.name).SetHeader("Accept", "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1")
	text, err := r.client.Do(ctx, request, verb, "nodes", r.name)
	if err != nil {
		return node{}, err
	}
	var n metav1.PartialObjectMetadata
	if err := json.Unmarshal(text, &n); err != nil {
		return node{}, fmt.Errorf("%s nodes %s: %w", verb, r.name, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.uid = n.UID
	return nodeOf(n.ObjectMeta), nil
}

// patch changes the Node, unless it has changed since n.
func (r *remote) patch(ctx context.Context, n node, changes map[string]any) (node, error) {
	labels, annotations := map[string]any{}, map[string]any{}
	for key, value := range changes {
		if key == kata.Label {
			labels[key] = value
		} else {
			annotations[key] = value
		}
	}
	body, err := json.Marshal(map[string]any{"metadata": map[string]any{"resourceVersion": n.version, "labels": labels, "annotations": annotations}})
	if err != nil {
		return node{}, err
	}
	now, err := r.ask(ctx, r.client.Group(corev1.SchemeGroupVersion).Patch(types.MergePatchType).Body(body), "patch")
	if apierrors.IsConflict(err) {
		return node{}, errConflict
	}
	return now, err
}

// source returns the content that a Ref names. That there is none is an answer of the API
// server; a refusal and an outage are errors.
func (r *remote) source(ctx context.Context, ref kata.Ref, fresh bool) ([]byte, error) {
	request := r.client.Group(corev1.SchemeGroupVersion).Get().Namespace(ref.Namespace).Resource(resource(ref)).Name(ref.Name)
	r.mu.Lock()
	if last := r.read; !fresh && last != nil && last.ref == ref {
		if !last.at.IsZero() && (last.watched || r.now().Sub(last.at) < r.poll) {
			defer r.mu.Unlock()
			return last.content, nil
		}
		request.Param("resourceVersion", "0") // from the server's cache: before a change it is read again
	}
	r.mu.Unlock()
	text, err := r.client.Do(ctx, request, "get", resource(ref), ref.Namespace+"/"+ref.Name)
	var content []byte
	switch {
	case kubeclient.IsObjectNotFound(err):
	case err != nil:
		return nil, err
	case ref.Kind == kata.Secret:
		s := new(corev1.Secret)
		err = json.Unmarshal(text, s)
		content = fromSecret(s, ref.Key)
	default:
		c := new(corev1.ConfigMap)
		err = json.Unmarshal(text, c)
		content = fromConfigMap(c, ref.Key)
	}
	if err != nil && !kubeclient.IsObjectNotFound(err) {
		return nil, fmt.Errorf("read %s: the answer of the API server is invalid", title(ref)) // err may quote a Secret
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.read != nil && r.read.ref == ref && !r.read.watched {
		r.read.content, r.read.at = content, r.now()
	}
	return content, nil
}
