// Package kataagent delivers a containerd drop-in for Kata Containers to a k0s node. Node
// annotations select the source and record what was applied; see package api/kata.
package kataagent

import (
	"errors"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/kata"
)

// node holds the Node metadata that the agent uses.
type node struct {
	version string            // resourceVersion
	keys    map[string]string // the kata label and annotations
}

func newNode(m metav1.ObjectMeta) node {
	n := node{version: m.ResourceVersion, keys: map[string]string{}}
	if value, ok := m.Labels[kata.Label]; ok {
		n.keys[kata.Label] = value
	}

	annotations := []string{
		kata.RefAnnotation,
		kata.RolloutAnnotation,
		kata.AppliedAnnotation,
		kata.RestartedAnnotation,
		kata.FailureAnnotation,
		kata.BootAnnotation,
	}
	for _, key := range annotations {
		if value, ok := m.Annotations[key]; ok {
			n.keys[key] = value
		}
	}

	return n
}

// ownedKeys returns the keys that the agent removes during teardown.
func (n node) ownedKeys() []string {
	keys := []string{}
	for key := range n.keys {
		if key != kata.RefAnnotation && key != kata.RolloutAnnotation {
			keys = append(keys, key)
		}
	}

	slices.Sort(keys)
	return keys
}

// checkFormats fails if a later release wrote one of the agent's records.
func (n node) checkFormats() error {
	_, err := kata.ParseRestarted(n.keys[kata.RestartedAnnotation])
	if errors.Is(err, kata.ErrNewerFormat) {
		return err
	}

	if _, err := kata.ParseFailure(n.keys[kata.FailureAnnotation]); errors.Is(err, kata.ErrNewerFormat) {
		return err
	}

	return nil
}

// restarted returns the record of the last restart. It is empty if 5-Spot's agent, which
// does not maintain it, has applied other content since. A malformed record may hide a
// pending restart.
func (n node) restarted() (rec kata.Restarted, malformed bool) {
	text, ok := n.keys[kata.RestartedAnnotation]
	if !ok {
		return kata.Restarted{}, false
	}

	rec, err := kata.ParseRestarted(text)
	if err != nil {
		return kata.Restarted{}, true
	}
	if rec.Hash != n.keys[kata.AppliedAnnotation] {
		return kata.Restarted{}, false
	}

	return rec, false
}

// unit returns the service in the restart record, even if that content is not applied
// yet.
func (n node) unit() string {
	rec, err := kata.ParseRestarted(n.keys[kata.RestartedAnnotation])
	if err != nil {
		return ""
	}

	return rec.Unit
}
