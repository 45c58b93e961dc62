// Package kataagent is the agent that delivers one file with settings of containerd, for Kata
// Containers, to a node of k0s. The Node names the source and has the record of what was
// applied: see api/kata.
package kataagent

import (
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/kata"
)

// A node is what the agent uses of its Node.
type node struct {
	version string            // resourceVersion
	keys    map[string]string // its label and annotations of package api/kata
}

// record returns the keys that the agent removes in the end: all but the reference.
func (n node) record() []string {
	keys := []string{}
	for key := range n.keys {
		if key != kata.RefAnnotation {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// restarted returns the record of the last restart. It is empty if 5-Spot's agent has
// applied another content since: that agent does not write the record. unread says that
// the record is invalid: it may stand for a pending restart.
func (n node) restarted() (rec kata.Restarted, unread bool) {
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

// unit returns the service in the record of the last restart, or "". Unlike restarted it
// also knows a first write that is not applied yet.
func (n node) unit() string {
	rec, err := kata.ParseRestarted(n.keys[kata.RestartedAnnotation])
	if err != nil {
		return ""
	}
	return rec.Unit
}

// title names a source in messages.
func title(ref kata.Ref) string {
	return fmt.Sprintf("%s %s/%s, key %s", ref.Kind, ref.Namespace, ref.Name, ref.Key)
}
