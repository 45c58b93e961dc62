package claims

import (
	"maps"
	"slices"

	"github.com/tlspu/keel/core/handler"
)

// Declarations maps each claim of a NodeConfig to a digest of the state that the NodeConfig declares for it. Two
// NodeConfigs can share a claim if their digests are equal. A claim without an entry is never shared.
type Declarations map[handler.Claim]declaration

// A declaration is the digest of a declared state. The zero value matches no other declaration, not even another zero
// value.
type declaration [16]byte

// Add records a digest of the state that a resource declares for each object that it manages. The resource's parameters
// must be fully rendered, and must hold no secret.
//
// The last argument lists what the NodeConfig does after the resource has changed, such as the services that it
// restarts. For a file, the reactions are part of the declaration, because only the NodeConfig that happens to write
// the file would react to the change.
func (d Declarations) Add(h handler.Handler, r handler.Resource, reactions []string) {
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

// Over merges two sets of digests of declared state. The given claims get their digests from this map, and all other
// claims keep those of the older map. Neither map is modified.
func (d Declarations) Over(claims []handler.Claim, older Declarations) Declarations {
	merged := Declarations{}
	maps.Copy(merged, older)

	for _, claim := range claims {
		merged[claim] = d[claim]
	}

	return merged
}
