package v1alpha1

import (
	"github.com/tlspu/keel/api/document"
)

// Validate returns the problems of a NodeConfig that can be found without a handler or a host. For example, it checks
// names and limits, but not whether a handler accepts the parameters.
func (nc *NodeConfig) Validate() document.Problems {
	var ps document.Problems
	ps.Check(document.Path{"metadata", "name"}, CheckName(nc.Name))

	if nc.Generation < 0 {
		ps.Add(document.Path{"metadata", "generation"}, "must be 0 or more")
	}

	if value, ok := nc.Annotations[SensitiveAnnotation]; ok && value != "true" {
		at := document.Path{"metadata", "annotations", SensitiveAnnotation}
		ps.Add(at, `must be "true"; remove it if the NodeConfig is not sensitive`)
	}

	spec := &nc.Spec
	at := document.Path{"spec"}
	checkResources(&ps, spec)

	seen := map[string]bool{}
	for field, units := range spec.Units() {
		if atMost(&ps, at.Key(field), len(*units), MaxServices) {
			checkUnits(&ps, at.Key(field), *units, seen)
		}
	}

	if spec.Interval != nil {
		ps.Check(at.Key("interval"), CheckInterval(spec.Interval.Duration))
	}

	ps.Check(at.Key("nodeSelector"), CheckSelector(spec.NodeSelector))
	checkRefs(&ps, at.Key("configMaps"), spec.ConfigMaps)
	checkRefs(&ps, at.Key("secrets"), spec.Secrets)

	if spec.Mode != "" && spec.Mode != ModeEnforce && spec.Mode != ModeAudit {
		ps.Add(at.Key("mode"), "must be Enforce or Audit")
	}
	if spec.Rollout != nil {
		spec.Rollout.validate(&ps, at.Key("rollout"))
	}

	return ps
}

// atMost adds a problem and returns false if count exceeds limit.
func atMost(ps *document.Problems, at document.Path, count, limit int) bool {
	if count > limit {
		ps.Add(at, "has %d entries, but at most %d are allowed", count, limit)
	}
	return count <= limit
}

// checkUnits reports systemd units that are invalid or listed twice. The seen map holds the units of earlier lists, and
// checkUnits adds the units of this list to it.
func checkUnits(ps *document.Problems, at document.Path, units []string, seen map[string]bool) {
	for i, unit := range units {
		switch {
		case seen[unit] && unit != "":
			ps.Add(at.Item(i), "%s is listed twice", document.Quote(unit))
		case IsTemplate(unit) && len(unit) > MaxUnitTemplate:
			ps.Add(at.Item(i), "the template is too long, at most %d characters", MaxUnitTemplate)
		case !IsTemplate(unit):
			ps.Check(at.Item(i), CheckUnit(unit))
		}

		seen[unit] = true
	}
}

func checkRefs(ps *document.Problems, at document.Path, refs []DataRef) {
	if !atMost(ps, at, len(refs), MaxRefs) {
		return
	}

	seen := map[string]bool{}
	for i, r := range refs {
		checkRef(ps, at.Item(i), r)
		if seen[r.As] && r.As != "" {
			ps.Add(at.Item(i).Key("as"), "%s is used twice", document.Quote(r.As))
		}

		seen[r.As] = true
	}
}
