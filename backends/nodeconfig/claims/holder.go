package claims

import (
	"cmp"
	"maps"

	"github.com/tlspu/keel/core/handler"
)

// Identity returns the value that identifies o on a host, such as a file's path or a package's
// name. It returns the zero Claim if o has no such value.
func Identity(o handler.Object) handler.Claim {
	if o.ID.IsZero() || isKnown(o.ID) {
		return o.ID
	}

	// A rendered name can still look like a template, for example a line that contains "{{". Such a part is identified
	// by the claim on its file instead.
	return cmp.Or(Known(o.Claims())...)
}

// IsDeclared reports whether the latest version of any NodeConfig manages the thing that id names. Unlike
// Snapshot.Holder, it ignores the claims in Claimant.Retained.
func (r *Registry) IsDeclared(id handler.Claim) bool {
	s := r.Snapshot()

	for other, config := range maps.Clone(s.claimants) {
		s.Set(other, &Claimant{Name: config.Name, Source: config.Source, Claims: config.declaredClaims()})
	}

	return s.Holder(id) != ""
}

// Has reports whether the registry contains a NodeConfig with the given name.
func (r *Registry) Has(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, m := range r.members {
		if m.config.Name == name {
			return true
		}
	}

	return false
}

// Uninvolved returns the names of the NodeConfigs that manage none of the files, packages and so on
// in ids. Unlike a Snapshot, it uses cached symlink targets, so the answer may be out of date. Do not
// use it to decide that something can be removed.
func (r *Registry) Uninvolved(ids []handler.Claim) (names []string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.resolveOutdated()

	paths := r.freshResolver()
	involved := map[*member]bool{}

	for _, id := range ids {
		if id.Kind == handler.KindArchive { // archives are not in byResource
			return nil
		}

		for _, on := range paths.resources(id) {
			maps.Copy(involved, r.byResource[on])
		}
	}

	for _, m := range r.members {
		if !involved[m] && !m.config.Partial {
			names = append(names, m.config.Name)
		}
	}

	return names
}

// freshResolver returns a resolver that shares no cache with the registry, and so sees the host as it is now.
func (r *Registry) freshResolver() resolver {
	return resolver{view: r.view, directories: map[string]resource{}}
}

// Runner returns the name of a NodeConfig that declares a certain script, and the script's
// inventory ID, or two empty strings. traits are fingerprints of the script (see
// handler.Script.Traits), and one match is enough.
func (s *Snapshot) Runner(traits ...string) (name, id string) {
	for _, trait := range traits {
		for _, c := range s.Claimants() {
			if id, ok := c.Commands[trait]; ok {
				return c.Name, id
			}
		}
	}

	return "", ""
}

// A Part is a NodeConfig's claim on a part of a file, such as one line or key.
type Part struct {
	Holder string
	Claim  handler.Claim
}

// Parts returns the claims of all NodeConfigs on parts of the given file.
func (s *Snapshot) Parts(file string) (parts []Part) {
	paths := s.index().paths
	wanted := paths.file(paths.location(handler.Shared(file)))

	for _, c := range s.Claimants() {
		for _, claim := range c.Claims {
			if claim.IsPart() && paths.file(paths.location(claim)) == wanted {
				parts = append(parts, Part{Holder: c.Name, Claim: claim})
			}
		}
	}

	return parts
}
