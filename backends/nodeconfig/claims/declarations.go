package claims

import (
	"maps"
	"slices"

	"github.com/tlspu/keel/core/handler"
)

// Declarations say what a NodeConfig declares for each of its claims. Two NodeConfigs share a claim if
// they declare the same. A claim without an entry is never shared.
type Declarations map[handler.Claim]declaration

// A declaration is a digest. The zero value is shared with nobody.
type declaration [16]byte

// Add records the declarations of a resource. Its parameters must be final, and hold no secret.
//
// Only the NodeConfig that writes a file reacts to the change. So for a file, reactions must be equal too.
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

// Over merges two sets of declarations. For the given claims d applies, and for all others older.
func (d Declarations) Over(claims []handler.Claim, older Declarations) Declarations {
	merged := Declarations{}
	maps.Copy(merged, older)

	for _, claim := range claims {
		merged[claim] = d[claim]
	}

	return merged
}
