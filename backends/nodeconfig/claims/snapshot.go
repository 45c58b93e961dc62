package claims

import (
	"cmp"
	"maps"
	"path"
	"slices"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/handler"
)

// A Snapshot says who claims what, for a caller that is about to remove something. It shares no resolved path with
// its Registry. Instead, it resolves all paths at the first query, and answers later queries from that result.
//
// After a change to a directory, a symlink or a mount, take a new Snapshot; IsVacant names an exception. A Snapshot
// is not safe for concurrent use.
type Snapshot struct {
	// Missing says why the host may have further NodeConfigs, or is nil. See Registry.Complete.
	Missing error

	registry  *Registry
	version   int                  // of the registry when the Snapshot was taken
	claimants map[string]*Claimant // by ID
	names     map[string]int       // the number of claimants with each name
	resolved  *index               // nil until the first query
}

// Snapshot returns the current claims.
func (r *Registry) Snapshot() *Snapshot {
	r.mu.Lock()
	defer r.mu.Unlock()

	s := &Snapshot{
		Missing:   r.missing,
		registry:  r,
		version:   r.version,
		claimants: make(map[string]*Claimant, len(r.members)),
		names:     make(map[string]int, len(r.members)),
	}

	for id, m := range r.members {
		s.Set(id, m.config)
	}

	return s
}

// Set adds or replaces the claims of a NodeConfig, or removes them if config is nil. It returns the earlier claims, or
// nil. It resolves no paths of other NodeConfigs, and the Registry does not change.
func (s *Snapshot) Set(id string, config *Claimant) (earlier *Claimant) {
	earlier = s.claimants[id]

	if earlier != nil {
		delete(s.claimants, id)
		s.names[earlier.Name]--
	}

	if config != nil {
		s.claimants[id] = config
		s.names[config.Name]++
	}

	if s.resolved != nil {
		s.resolved.set(id, config)
	}

	return earlier
}

// Claimants returns all NodeConfigs, sorted by their IDs.
func (s *Snapshot) Claimants() (all []*Claimant) {
	for _, id := range slices.Sorted(maps.Keys(s.claimants)) {
		all = append(all, s.claimants[id])
	}

	return all
}

// Has reports whether a NodeConfig with the given name was added.
func (s *Snapshot) Has(name string) bool { return s.names[name] > 0 }

// IsCurrent reports whether the Registry still has the same NodeConfigs, and a path such as ~ops/.profile still
// refers to the same home directory. It does not look for changed symlinks.
func (s *Snapshot) IsCurrent() bool {
	for user, before := range s.index().homes {
		if home, _ := accounts.Home(s.registry.view, user); home != before {
			return false
		}
	}

	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()

	return s.version == s.registry.version
}

// IsVacant reports whether no claim leads into a directory, so that the Snapshot stays valid if it is removed.
func (s *Snapshot) IsVacant(dir string) bool {
	x := s.index()
	return !x.occupied[x.paths.directory(path.Clean(dir)).directory]
}

func (s *Snapshot) index() *index {
	if s.resolved == nil {
		s.resolved = newIndex(s.registry.freshResolver())

		for id, config := range s.claimants {
			s.resolved.set(id, config)
		}
	}

	return s.resolved
}

// Holder returns the name of a NodeConfig that manages the file, package or other thing that id
// names, or "" if none does.
func (s *Snapshot) Holder(id handler.Claim) string {
	x := s.index()

	var holders []string

	for holder, archives := range x.archives {
		if slices.Contains(archives, id) {
			holders = append(holders, holder)
		}
	}

	for _, want := range x.paths.of(handler.Object{ID: id}.Claims()) {
		for holder, shares := range x.holders[want.resource] {
			if !want.shares || !shares {
				holders = append(holders, holder)
			}
		}
	}

	if len(holders) == 0 {
		return ""
	}

	first := s.claimants[slices.Min(holders)]

	return cmp.Or(first.Name, first.Source)
}
