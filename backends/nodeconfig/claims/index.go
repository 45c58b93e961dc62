package claims

import (
	"slices"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// An index has the resolved claims of a Snapshot. Replacing the claims of one NodeConfig costs no more than resolving
// them.
type index struct {
	paths resolver

	// These are keyed by the IDs of the claimants.
	claims   map[string][]claim
	archives map[string][]handler.Claim
	partial  map[string]bool // those whose claims may be incomplete

	// holders maps a resource to the IDs of its claimants, and each of those to whether it shares the resource.
	holders map[resource]map[string]bool

	// These also cover the claims that have been replaced.
	spellings map[resource][]resource // by resource.lower
	occupied  map[host.Identity]bool  // the directories into which claims lead
	homes     map[string]string       // of the users whose home directories the claims refer to
}

func newIndex(paths resolver) *index {
	return &index{
		paths:     paths,
		claims:    map[string][]claim{},
		archives:  map[string][]handler.Claim{},
		partial:   map[string]bool{},
		holders:   map[resource]map[string]bool{},
		spellings: map[resource][]resource{},
		occupied:  map[host.Identity]bool{},
		homes:     map[string]string{},
	}
}

// set replaces the claims of a NodeConfig, or removes them if config is nil.
func (x *index) set(id string, config *Claimant) {
	for _, on := range x.claims[id] {
		delete(x.holders[on.resource], id)
	}

	delete(x.claims, id)
	delete(x.archives, id)
	delete(x.partial, id)

	if config == nil {
		return
	}

	if config.Partial {
		x.partial[id] = true
	}

	for _, claim := range config.Claims {
		if claim.Kind == handler.KindArchive {
			x.archives[id] = append(x.archives[id], claim)
		}

		if user, _, isInHome := accounts.InHome(claim.Location()); isInHome && x.homes[user] == "" {
			x.homes[user], _ = accounts.Home(x.paths.view, user) // Unclaimed reports an error
		}
	}

	x.claims[id] = x.paths.of(config.Claims)

	for _, on := range x.claims[id] {
		x.hold(id, on)
	}
}

func (x *index) hold(id string, on claim) {
	if x.holders[on.resource] == nil {
		x.holders[on.resource] = map[string]bool{}
		x.spellings[on.lower()] = append(x.spellings[on.lower()], on.resource)
		x.occupied[on.directory] = true
	}

	// Two claims of a NodeConfig may lead to the same resource.
	shares, isHeld := x.holders[on.resource][id]
	x.holders[on.resource][id] = on.shares && (shares || !isHeld)
}

// isClaimed reports whether a claim leads to a file, perhaps with another spelling in a case-insensitive directory.
func (x *index) isClaimed(file string) bool {
	at := x.paths.path(file)

	return slices.ContainsFunc(x.spellings[at.lower()], func(spelled resource) bool {
		return len(x.holders[spelled]) > 0 && (spelled == at || x.paths.sameFile(file, spelled.rest))
	})
}
