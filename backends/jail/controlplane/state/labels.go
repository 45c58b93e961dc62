package state

import (
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
)

// Labels are those of a node, as KEY=VALUE,KEY=VALUE in the order of the keys. Unlike a map, they keep a
// NodeRecord cheap to compare, which every heartbeat does.
type Labels string

// NewLabels takes labels that are valid, and so contain neither a comma nor an equals sign.
func NewLabels(byKey map[string]string) Labels {
	return Labels(strings.Join(apijail.LabelPairs(byKey), ","))
}

// Map returns the labels by key.
func (l Labels) Map() map[string]string {
	byKey := map[string]string{}

	for pair := range strings.SplitSeq(string(l), ",") {
		if key, value, valid := strings.Cut(pair, "="); valid {
			byKey[key] = value
		}
	}

	return byKey
}

// Match reports whether the labels include all those of a nodeSelector.
func (l Labels) Match(selector map[string]string) bool {
	for key, value := range selector {
		if !slices.Contains(strings.Split(string(l), ","), key+"="+value) {
			return false
		}
	}

	return true
}
