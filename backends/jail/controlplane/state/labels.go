package state

import (
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
)

// Labels holds the labels of a node as one string, sorted by key, such as "disk=ssd,zone=a". Every heartbeat compares
// two NodeRecords, and a string keeps that cheaper than a map would.
type Labels string

// NewLabels encodes a map of labels. They must be valid, and so contain neither a comma nor an equals sign.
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

// Match reports whether the labels include every key and value of a nodeSelector.
func (l Labels) Match(selector map[string]string) bool {
	for key, value := range selector {
		if !slices.Contains(strings.Split(string(l), ","), key+"="+value) {
			return false
		}
	}

	return true
}
