package claims

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/systemd"
)

// Registry detects NodeConfigs that claim the same resource, such as /etc/motd. The oldest NodeConfig owns the
// resource, and shares it with any that declare the same content. A NodeConfig that is leaving the node counts as the
// youngest. Paths are compared after resolving symlinks and mounts.
//
// A NodeConfig that loses a conflict owns nothing. Suspended and invalid NodeConfigs keep
// their resources, and no conflict is reported for an invalid one.
//
// Updates are incremental: they visit only the claimants that share resources. A Registry
// is safe for concurrent use.
type Registry struct {
	mu          sync.Mutex
	view        *host.View
	members     map[string]*member
	byResource  map[resource]map[*member]bool
	dirty       []resource          // resources whose claimants changed
	directories map[string]resource // cleared by resolveConflicts
	changed     map[string]bool
	changes     int             // number of calls of HostChanged
	outdated    map[string]bool // the IDs given to HostChanged, until their paths are resolved again
	version     int             // increases with each change that a Snapshot must know about

	missing error     // see Complete
	edited  bool      // a NodeConfig has changed since the last call of Complete
	edit    time.Time // time of the last edit
	unsaved bool      // claims differ from those in File
}

// member is one NodeConfig in the Registry, with the resources on the host that it manages.
type member struct {
	id        string
	config    *Claimant
	known     []handler.Claim // the last complete list of claims
	declared  Declarations    // the declarations of the claims in known
	seen      int             // Registry.changes when the claims were resolved
	claims    []claim
	conflict  error
	displaced bool // see Registry.Displaced
}

// claim says that a NodeConfig manages one file, package or other thing. Unlike in a handler.Claim,
// the path is resolved on the host, so that two paths to the same file can be recognized.
type claim struct {
	resource
	named       handler.Claim
	shares      bool
	declaration declaration
}

// goesWith reports whether two NodeConfigs can manage the same file or package without a conflict.
// They can if they want it in the same state, or if both are willing to share it, as when each
// edits one line of a file.
func (c claim) goesWith(other claim) bool {
	declaresTheSame := c.declaration == other.declaration && c.declaration != declaration{}
	return declaresTheSame || (c.shares && other.shares)
}

// NewRegistry returns a Registry that resolves paths in view. If view is nil, paths are
// compared literally.
func NewRegistry(view *host.View) *Registry {
	return &Registry{
		view:        view,
		members:     map[string]*member{},
		byResource:  map[resource]map[*member]bool{},
		directories: map[string]resource{},
		changed:     map[string]bool{},
		outdated:    map[string]bool{},
		missing:     errors.New("NodeConfigs not synced yet"),
	}
}

// Set records which files, packages and so on the NodeConfig with the given id manages, and
// replaces any earlier record for that id.
func (r *Registry) Set(id string, config *Claimant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.set(id, config)
}

// An Entry pairs a Claimant with its ID, for Registry.SetAll.
type Entry struct {
	ID       string
	Claimant *Claimant
}

// SetAll calls Set for each entry, but resolves the entries' paths concurrently.
func (r *Registry) SetAll(entries []Entry) {
	r.mu.Lock()
	defer r.mu.Unlock()

	resolved := make([][]claim, len(entries))
	workers := runtime.GOMAXPROCS(0)

	drift.Parallel(workers, workers, func(first int) {
		paths := resolver{view: r.view, directories: map[string]resource{}}

		for i := first; i < len(entries); i += workers {
			config := entries[i].Claimant
			resolved[i] = paths.declared(config.Claims, config.Declarations)
		}
	})

	if len(r.members) == 0 {
		r.members = make(map[string]*member, len(entries))
		r.byResource = make(map[resource]map[*member]bool, len(entries))
	}

	r.dirty = slices.Grow(r.dirty, 2*len(entries)) // a file claims its path and its symlink target

	for i, e := range entries {
		r.setResolved(e.ID, e.Claimant, resolved[i])
	}
}

func (r *Registry) set(id string, config *Claimant) {
	paths := resolver{view: r.view, directories: r.directories}
	r.setResolved(id, config, paths.declared(config.Claims, config.Declarations))
}

func (r *Registry) setResolved(id string, config *Claimant, resolved []claim) {
	m := r.members[id]
	if m == nil {
		m = &member{id: id, config: new(Claimant)}
		r.members[id] = m
		r.version++
	}

	r.release(m)
	r.edited = r.edited || !config.equivalent(m.config)

	recreated := !config.Created.Equal(m.config.Created)
	claimsChanged := !config.Partial && !slices.Equal(config.Claims, m.known)
	r.unsaved = r.unsaved || recreated || claimsChanged

	if !reflect.DeepEqual(config, m.config) {
		r.version++
	}

	delete(r.outdated, id)

	m.config = config
	m.claims = resolved
	m.seen = r.changes
	m.displaced = false

	if config.Partial {
		paths := resolver{view: r.view, directories: r.directories}
		m.claims = append(m.claims, paths.declared(m.known, config.Declarations.Over(config.Claims, m.declared))...)
	} else {
		m.known = config.Claims
		m.declared = config.Declarations
	}

	for _, on := range m.claims {
		if r.byResource[on.resource] == nil {
			r.byResource[on.resource] = map[*member]bool{}
		}

		r.byResource[on.resource][m] = true
		r.dirty = append(r.dirty, on.resource)
	}

	if len(m.claims) == 0 && m.conflict != nil {
		m.conflict = nil
		r.changed[id] = true
	}
}

// Remove removes the claims of a NodeConfig.
func (r *Registry) Remove(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remove(id)
}

func (r *Registry) remove(id string) {
	if m := r.members[id]; m != nil {
		r.release(m)
		delete(r.members, id)
		delete(r.changed, id)
		delete(r.outdated, id)
		r.version++
		r.edited = r.edited || !m.config.equivalent(new(Claimant))
		r.unsaved = true
	}
}

// release removes the NodeConfig m from the index of who manages each file or package, and marks
// those files and packages for a new conflict check.
func (r *Registry) release(m *member) {
	for _, on := range m.claims {
		delete(r.byResource[on.resource], m)
		if len(r.byResource[on.resource]) == 0 {
			delete(r.byResource, on.resource)
		}

		r.dirty = append(r.dirty, on.resource)
	}
}

// ErrHandover marks a conflict that ends by itself, because the owner no longer declares the resource.
var ErrHandover = errors.New("waiting for the rollout that releases it")

// Displaced reports whether another NodeConfig has taken over a resource that the given one only retains. That is no
// conflict, but the earlier revision must not be enforced any longer, or the two would overwrite each other.
func (r *Registry) Displaced(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.resolveConflicts()
	m := r.members[id]

	return m != nil && m.displaced
}

// Conflict returns an error if the given NodeConfig claims a resource that an older NodeConfig owns.
func (r *Registry) Conflict(id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.resolveConflicts()

	if m := r.members[id]; m != nil {
		return m.conflict
	}

	return nil
}

// SensitiveUnit reports whether a NodeConfig that may hold secrets configures the unit. The unit's log could then show
// a secret, so no NodeConfig may quote that log in its errors.
func (r *Registry) SensitiveUnit(unit string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	isUnit := func(name string) bool { return systemd.FullName(name) == systemd.FullName(unit) }
	for _, m := range r.members {
		if slices.ContainsFunc(m.config.SensitiveUnits, isUnit) {
			return true
		}
	}

	return false
}

// Changed returns the IDs of the NodeConfigs for which Conflict gives a different result than at the last call of
// Changed.
func (r *Registry) Changed() []string {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.resolveConflicts()
	ids := slices.Sorted(maps.Keys(r.changed))
	clear(r.changed)

	return ids
}

// resolveConflicts decides again which NodeConfig owns each contested file or package, after
// NodeConfigs were added, edited or removed. It visits only the NodeConfigs that those changes can
// affect.
func (r *Registry) resolveConflicts() {
	r.resolveOutdated()

	if len(r.dirty) == 0 {
		return
	}

	affected := r.affectedMembers()

	r.dirty = nil
	clear(r.directories)
	slices.SortFunc(affected, (*member).compare)

	owners := make(map[resource]owner, len(affected))
	for _, m := range affected {
		before := fmt.Sprint(m.conflict)
		m.conflict = m.acquire(owners)
		if fmt.Sprint(m.conflict) != before {
			r.changed[m.id] = true
		}
	}
}

// affectedMembers returns the NodeConfigs whose conflicts may have changed: those that compete for
// a file or package in r.dirty and, transitively, those that compete with them for anything else.
func (r *Registry) affectedMembers() (affected []*member) {
	seen := map[resource]bool{}
	known := map[*member]bool{}

	stack := r.dirty
	for len(stack) > 0 {
		on := stack[len(stack)-1]
		stack = stack[:len(stack)-1]

		if seen[on] || r.isUncontested(on) {
			continue
		}
		seen[on] = true

		for m := range r.byResource[on] {
			if known[m] {
				continue
			}
			known[m] = true

			affected = append(affected, m)
			for _, also := range m.claims {
				stack = append(stack, also.resource)
			}
		}
	}

	return affected
}

// isUncontested reports whether a file or package needs no conflict check: at most one NodeConfig
// manages it, and that NodeConfig has no conflict.
func (r *Registry) isUncontested(on resource) bool {
	claimants := r.byResource[on]

	for m := range claimants {
		if len(claimants) > 1 || m.conflict != nil || m.displaced {
			return false
		}
	}

	return true
}

// compare orders NodeConfigs by precedence. If several want to manage the same file or package, the
// first in this order owns it.
func (m *member) compare(other *member) int {
	switch {
	case m.config.precedes(other.config):
		return -1
	case other.config.precedes(m.config):
		return 1
	}

	// Two documents have the same name.
	return cmp.Or(cmp.Compare(m.config.Source, other.config.Source), cmp.Compare(m.id, other.id))
}

// acquire enters the NodeConfig m in owners for all the files and packages that it manages. If one
// of them already has an owner that cannot share it, m gets none, and acquire returns the conflict.
// It returns nil instead if m is invalid anyway.
func (m *member) acquire(owners map[resource]owner) (conflict error) {
	m.displaced = false

	for _, on := range m.claims {
		by, isOwned := owners[on.resource]

		switch {
		case !isOwned || by.goesWith(on):
		case slices.Contains(m.config.Retained, on.named):
			m.displaced = true // a conflict would block the very revision that releases the claim
		case m.config.Err != nil:
			return nil
		default:
			return by.conflictError(on.named)
		}
	}

	for _, on := range m.claims {
		if _, ok := owners[on.resource]; !ok { // two claims may resolve to the same resource
			owners[on.resource] = owner{m.config, on}
		}
	}

	return nil
}

// owner is the oldest of the NodeConfigs that manage one file or package.
type owner struct {
	config *Claimant
	claim
}

func (o owner) conflictError(claim handler.Claim) error {
	if o.config.Err == nil && slices.Contains(o.config.Retained, o.named) {
		return fmt.Errorf("%s still belongs to NodeConfig %s: %w", claim.Short(), o.config.Name, ErrHandover)
	}

	as := ""
	if o.named.Short() != claim.Short() {
		as = ", as " + o.named.Short()
	}

	where := ""
	if o.config.Source != o.config.Name || as != "" {
		where = " (" + o.config.Source + as + ")"
	}

	advice := "remove it from one of the NodeConfigs, or declare it identically in both"
	if o.config.Err != nil {
		advice = "that NodeConfig is invalid or unreadable: correct or delete it first"
	}

	return fmt.Errorf("%s belongs to the older NodeConfig %s%s: %s", claim.Short(), o.config.Name, where, advice)
}

// HostChanged makes the registry look up again where the claimed paths lead. Call it after the NodeConfig id has
// modified the host, because a new directory or symlink can make two paths refer to the same file. The next check for
// conflicts does the work, so a NodeConfig that changes many files pays for it only once.
func (r *Registry) HostChanged(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.changes++
	clear(r.directories)

	if r.members[id] != nil {
		r.outdated[id] = true
	}
}

// resolveOutdated resolves the paths of the NodeConfigs that have changed the host.
func (r *Registry) resolveOutdated() {
	for id := range r.outdated {
		r.set(id, r.members[id].config)
	}
}

// Recheck returns an error if the NodeConfig id manages something that an older NodeConfig owns.
// Unlike Conflict, it first follows the symlinks in the NodeConfig's paths again if the host has
// changed (see HostChanged).
func (r *Registry) Recheck(id string) error {
	r.mu.Lock()
	if m := r.members[id]; m != nil && m.seen != r.changes {
		r.set(id, m.config)
	}
	r.mu.Unlock()

	return r.Conflict(id)
}
