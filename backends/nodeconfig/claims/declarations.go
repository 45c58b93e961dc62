package claims

import (
	"maps"
	"slices"

	"github.com/tlspu/keel/core/handler"
)

// Declarations maps each file, package or other thing that a NodeConfig manages to a digest of its
// desired state. Two NodeConfigs may manage the same thing if both have the same digest for it.
type Declarations map[handler.Claim]declaration

// A declaration is a digest of the desired state of one file, package or other managed thing. The
// zero value means unknown, and does not count as equal to any other, even another zero value.
type declaration [16]byte

// Add stores in d a digest of the desired state of each file, package and so on that r manages. The
// parameters of r must be fully rendered, and must hold no secret. reactions lists what a change of
// r triggers, such as service restarts.
func (d Declarations) Add(h handler.Handler, r handler.Resource, reactions []string) {
	// A file's digest includes the reactions. If two NodeConfigs share a file, only the one that
	// happens to write it reacts, so both must react in the same way.
	described, ok := h.(handler.Describer)
	if !ok {
		return
	}

	for _, o := range r.Objects {
		parts := append([]string{h.Name()}, statedParams(described, o.Params)...)

		if o.ID.Location() != "" && !o.Container {
			parts = append(parts, slices.Sorted(slices.Values(reactions))...)
		}

		sum := handler.Digest(parts...)
		for _, claim := range o.Claims() {
			if isKnown(claim) {
				d[claim] = declaration(sum)
			}
		}
	}
}

// statedParams returns the names and values of the parameters that describe a state, and differ from their defaults.
func statedParams(d handler.Describer, params map[string]string) (stated []string) {
	for _, p := range d.Params() {
		value, isSet := params[p.Name]
		isDefault := p.Default != "" && value == p.Default

		if isSet && !isDefault && !p.Policy {
			stated = append(stated, p.Name, value)
		}
	}

	return stated
}

// Over returns a copy of older in which the keys listed in claims have their values from d. Neither
// map is modified.
func (d Declarations) Over(claims []handler.Claim, older Declarations) Declarations {
	merged := Declarations{}
	maps.Copy(merged, older)

	for _, claim := range claims {
		merged[claim] = d[claim]
	}

	return merged
}
