package claims

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/core/host"
)

// Prefixes of claims on files: on a path, on the file that a path leads to, and on a
// part of both. Several NodeConfigs may claim parts of one file. What follows a claim on
// a part names the part, such as "line:^Port", and has one owner within the file.
const (
	pathClaim = "path:"
	fileClaim = "file:"
	partClaim = "part:"
)

// Registry finds conflicts: two NodeConfigs that claim the same thing. The older one is
// the owner. Files are compared after following symlinks and mounts on the machine, or
// by path if there is no machine.
//
// A NodeConfig in conflict is not managed and owns nothing, so its other claims are
// free for the next one. Suspended and invalid NodeConfigs own what they claim; for an
// invalid one no conflict is reported.
//
// Set looks up the files. The cost of a change depends on its own claims and the claims
// that share something with them, not on all claims. Claims is safe for concurrent use.
type Registry struct {
	mu          sync.Mutex
	view        *host.View
	members     map[string]*member
	byResource  map[resource]map[*member]bool
	dirty       []resource          // things whose claims changed
	directories map[string]resource // cache since the last settle
	changed     map[string]bool
	changes     int // made to the machine by targets

	missing error     // see Complete
	edited  bool      // since the last Complete
	edit    time.Time // last one
	unsaved bool      // claims differ from those in File
}

// A member is a NodeConfig and what it claims, in the order of its claims.
type member struct {
	id       string
	config   *Claimant
	known    []string // the last claims that were all readable
	seen     int      // Registry.changes when its claims were looked up
	claims   []claim
	conflict error
}

// A claim is on one thing. Two claims on one thing conflict unless both share it.
type claim struct {
	resource
	text   string
	shares bool
}

// NewRegistry compares files on machine, or by path if machine is nil.
func NewRegistry(view *host.View) *Registry {
	return &Registry{
		view: view, members: map[string]*member{}, byResource: map[resource]map[*member]bool{}, directories: map[string]resource{}, changed: map[string]bool{},
		missing: errors.New("they were not read yet"),
	}
}

// Set records what a NodeConfig claims and replaces the previous claims of that ID.
func (c *Registry) Set(id string, config *Claimant) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.set(id, config)
}

func (c *Registry) set(id string, config *Claimant) {
	m := c.members[id]
	if m == nil {
		m = &member{id: id, config: new(Claimant)}
		c.members[id] = m
	}
	c.release(m)
	c.edited = c.edited || !config.equivalent(m.config)
	c.unsaved = c.unsaved || !config.Created.Equal(m.config.Created) || !config.Partial && !slices.Equal(config.Claims, m.known)
	t := resolver{view: c.view, directories: c.directories}
	m.config, m.claims, m.seen = config, t.of(config.Claims), c.changes
	if config.Partial {
		m.claims = append(m.claims, t.of(m.known)...)
	} else {
		m.known = config.Claims
	}
	for _, on := range m.claims {
		if c.byResource[on.resource] == nil {
			c.byResource[on.resource] = map[*member]bool{}
		}
		c.byResource[on.resource][m] = true
		c.dirty = append(c.dirty, on.resource)
	}
	if len(m.claims) == 0 && m.conflict != nil {
		m.conflict, c.changed[id] = nil, true
	}
}

// Remove removes the claims of a NodeConfig.
func (c *Registry) Remove(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(id)
}

func (c *Registry) remove(id string) {
	if m := c.members[id]; m != nil {
		c.release(m)
		delete(c.members, id)
		delete(c.changed, id)
		c.edited, c.unsaved = c.edited || !m.config.equivalent(new(Claimant)), true
	}
}

// release removes a claimant from its things.
func (c *Registry) release(m *member) {
	for _, on := range m.claims {
		if delete(c.byResource[on.resource], m); len(c.byResource[on.resource]) == 0 {
			delete(c.byResource, on.resource)
		}
		c.dirty = append(c.dirty, on.resource)
	}
}

// Conflict returns why a NodeConfig must not be managed, or nil.
func (c *Registry) Conflict(id string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.resolveConflicts()
	if m := c.members[id]; m != nil {
		return m.conflict
	}
	return nil
}

// Changed returns the IDs whose Conflict has changed since the last call.
func (c *Registry) Changed() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.resolveConflicts()
	ids := slices.Sorted(maps.Keys(c.changed))
	clear(c.changed)
	return ids
}

// resolveConflicts finds the owners again for all changed things and those connected with them.
func (c *Registry) resolveConflicts() {
	if len(c.dirty) == 0 {
		return
	}
	var affected []*member
	seen, known := map[resource]bool{}, map[*member]bool{}
	for next := c.dirty; len(next) > 0; {
		on := next[len(next)-1]
		next = next[:len(next)-1]
		if seen[on] {
			continue
		}
		seen[on] = true
		for m := range c.byResource[on] {
			if !known[m] {
				known[m] = true
				affected = append(affected, m)
				for _, also := range m.claims {
					next = append(next, also.resource)
				}
			}
		}
	}
	c.dirty = nil
	clear(c.directories)
	slices.SortFunc(affected, (*member).compare)
	owners := make(map[resource]owner, len(affected))
	for _, m := range affected {
		before := fmt.Sprint(m.conflict)
		if m.conflict = m.acquire(owners); fmt.Sprint(m.conflict) != before {
			c.changed[m.id] = true
		}
	}
}

// compare orders claimants; the first one is the owner.
func (m *member) compare(other *member) int {
	switch {
	case m.config.older(other.config):
		return -1
	case other.config.older(m.config):
		return 1
	}
	return cmp.Or(cmp.Compare(m.config.Source, other.config.Source), cmp.Compare(m.id, other.id)) // same name in two documents
}

// acquire makes a claimant the owner of what it claims, unless another owns one of these
// things.
func (m *member) acquire(owners map[resource]owner) (conflict error) {
	for _, on := range m.claims {
		if by, ok := owners[on.resource]; ok && (!by.shares || !on.shares) {
			if m.config.Err != nil {
				return nil
			}
			return by.conflictError(on.text)
		}
	}
	for _, on := range m.claims {
		if _, ok := owners[on.resource]; !ok { // two claims may mean the same thing
			owners[on.resource] = owner{m.config, on}
		}
	}
	return nil
}

// An owner is the first claimant of a thing, with its claim.
type owner struct {
	config *Claimant
	claim
}

func (o owner) conflictError(claim string) error {
	as := ""
	if o.text != claim {
		as = ", as " + o.text
	}
	where := ""
	if o.config.Source != o.config.Name || as != "" {
		where = " (" + o.config.Source + as + ")"
	}
	advice := "remove it from one of them"
	if o.config.Err != nil {
		advice = "that one is invalid or unreadable: correct or delete it first"
	}
	return fmt.Errorf("%s belongs to the older NodeConfig %s%s: %s", claim, o.config.Name, where, advice)
}
