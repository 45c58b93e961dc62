package claims

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/handler"
)

// Identity returns those claims of one object that tell it from all others.
func Identity(claims []string) []string {
	switch {
	case len(claims) == 0:
		return nil
	case strings.HasPrefix(claims[0], partClaim):
		return claims[:min(2, len(claims))]
	default:
		return claims[:1]
	}
}

// IsArchive reports whether an identity is that of an unpacked archive. It changes with each version.
func IsArchive(identity []string) bool {
	return len(identity) == 2 && strings.HasPrefix(identity[1], manifestClaim)
}

// Describe returns an identity for a message, such as "package curl" or "key a.b in /etc/c.toml".
func Describe(identity []string) string {
	switch {
	case len(identity) == 1:
		return handler.DescribeClaim(identity[0])
	case IsArchive(identity):
		return "archive in " + handler.DescribeClaim(identity[0])
	case strings.HasSuffix(identity[1], handler.DescribeClaim(identity[0])):
		return handler.DescribeClaim(identity[1])
	default:
		return handler.DescribeClaim(identity[1]) + " in " + handler.DescribeClaim(identity[0])
	}
}

// Replacing returns a copy of the registry in which a NodeConfig has other claims.
func (r *Registry) Replacing(id string, claimant *Claimant) *Registry {
	r.mu.Lock()
	defer r.mu.Unlock()

	with := NewRegistry(r.view)
	with.missing = r.missing

	for other, m := range r.members {
		with.Set(other, m.config)
	}

	with.Set(id, claimant)

	return with
}

// Holder returns the name of a NodeConfig that claims an object, or "".
func (r *Registry) Holder(identity []string) string {
	r.mu.Lock()
	defer r.mu.Unlock()

	paths := r.freshResolver()
	wanted := paths.of(identity)

	for _, id := range slices.Sorted(maps.Keys(r.members)) {
		config := r.members[id].config
		if IsArchive(identity) && slices.Contains(config.Claims, identity[1]) {
			return cmp.Or(config.Name, config.Source)
		}

		for _, held := range paths.of(config.Claims) {
			for _, want := range wanted {
				if want.resource == held.resource && (!want.shares || !held.shares) {
					return cmp.Or(config.Name, config.Source)
				}
			}
		}
	}

	return ""
}

// Has reports whether the registry has a NodeConfig.
func (r *Registry) Has(name string) bool {
	return slices.ContainsFunc(r.claimants(), func(c *Claimant) bool { return c.Name == name })
}

func (r *Registry) claimants() (all []*Claimant) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, id := range slices.Sorted(maps.Keys(r.members)) {
		all = append(all, r.members[id].config)
	}

	return all
}

// freshResolver returns a resolver that shares no cache with the registry, and so sees the host as it is now.
func (r *Registry) freshResolver() resolver {
	return resolver{view: r.view, directories: map[string]resource{}}
}

// Runner returns the name of a NodeConfig that has a script, and the ID of its command. Both may be "".
func (r *Registry) Runner(script string) (name, id string) {
	for _, c := range r.claimants() {
		if id, ok := c.Commands[script]; ok {
			return c.Name, id
		}
	}

	return "", ""
}

// A Part is a claim within a file.
type Part struct {
	Holder   string
	Identity []string
}

// Parts returns the claims within a file.
func (r *Registry) Parts(file string) (parts []Part) {
	paths := r.freshResolver()
	wanted := paths.file(file)

	for _, c := range r.claimants() {
		within := "" // the claim on the file, while the claims are about it

		for _, text := range c.Claims {
			other, isFile := paths.cut(text)

			switch {
			case isFile && strings.HasPrefix(text, partClaim) && paths.file(other) == wanted:
				within = text
			case isFile:
				within = ""
			case within != "":
				parts = append(parts, Part{Holder: c.Name, Identity: []string{within, text}})
			}
		}
	}

	return parts
}
