package controller

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/drift"
)

// A source is what is known about the content for a reference. Of the content itself only
// the hash is kept.
type source struct {
	reason  string    // Ready, or why there is no content; empty: unknown
	message string    // for people, also if it is unknown
	hash    string    // of the content
	changed time.Time // when that was last something else
	read    time.Time // the last answer
}

// present reports whether there is a content, known whether the API server has answered.
func (s *source) present() bool { return s.reason == reasonReady }
func (s *source) known() bool   { return s.reason != "" }

// A sourceTarget reads a source. It has nothing to correct.
type sourceTarget struct {
	d   *delivery
	ref kata.Ref // without a service
}

func sourceID(r kata.Ref) string {
	return fmt.Sprintf("%s %s/%s key %s", r.Kind, r.Namespace, r.Name, r.Key)
}

func (t sourceTarget) ID() string { return sourceID(t.ref) }

// Observe reads the source. Without an answer the last one counts for a while.
func (t sourceTarget) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	s, err := t.read(ctx)
	before := t.d.sources[t.ref]
	if before == nil {
		return nil, nil, nil // nobody needs it any more
	}
	now := t.d.env.Now()
	if err != nil {
		if before.message != err.Error() && now.Sub(before.read) > t.d.times.agent {
			t.d.learn(t.ref, &source{message: err.Error()})
		}
		return nil, nil, err
	}
	before.read, s.read = now, now
	if s.reason != before.reason || s.hash != before.hash {
		s.changed = now
		t.d.learn(t.ref, s)
	}
	return nil, nil, nil
}

func (t sourceTarget) read(ctx context.Context) (*source, error) {
	r := t.ref
	resource := map[string]string{kata.ConfigMap: "configmaps", kata.Secret: "secrets"}[r.Kind]
	core := t.d.client.Group(corev1.SchemeGroupVersion)
	body, err := t.d.client.Do(ctx, core.Get().Namespace(r.Namespace).Resource(resource).Name(r.Name), "get", resource, r.Namespace+"/"+r.Name)
	if kubeclient.IsObjectNotFound(err) {
		_, err := t.d.client.Do(ctx, core.Get().Resource("namespaces").Name(r.Namespace), "get", "namespaces", r.Namespace)
		if kubeclient.IsObjectNotFound(err) {
			return &source{reason: reasonNoNamespace, message: "there is no namespace " + r.Namespace}, nil
		}
		return &source{reason: reasonNoSource, message: fmt.Sprintf("there is no %s %s in namespace %s", r.Kind, r.Name, r.Namespace)}, nil
	}
	if err != nil {
		return nil, err
	}
	content, there, err := value(body, r)
	if err != nil {
		return nil, err
	}
	if !there {
		return &source{reason: reasonNoKey, message: fmt.Sprintf("%s %s/%s has no key %s", r.Kind, r.Namespace, r.Name, r.Key)}, nil
	}
	return &source{reason: reasonReady, hash: kata.Hash(content)}, nil
}

// value returns the content of a key in an object of the API server.
func value(body []byte, r kata.Ref) (content []byte, there bool, err error) {
	if r.Kind == kata.Secret {
		var s corev1.Secret
		if json.Unmarshal(body, &s) != nil { // the error may quote the content
			return nil, false, fmt.Errorf("get secrets %s/%s: the answer is not a Secret", r.Namespace, r.Name)
		}
		content, there = s.Data[r.Key]
		return content, there, nil
	}
	var c corev1.ConfigMap
	if err := json.Unmarshal(body, &c); err != nil {
		return nil, false, fmt.Errorf("get configmaps %s/%s: read the answer: %w", r.Namespace, r.Name, err)
	}
	if text, there := c.Data[r.Key]; there {
		return []byte(text), true, nil
	}
	content, there = c.BinaryData[r.Key]
	return content, there, nil
}
