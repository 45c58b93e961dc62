package nodeconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// Prefixes of claims on files: on a path, on the file that a path leads to, and on a
// part of both. Several NodeConfigs may claim parts of one file. What follows a claim on
// a part names the part, such as "line:^Port", and has one owner within the file.
const (
	pathClaim = "path:"
	fileClaim = "file:"
	partClaim = "part:"
)

// cutFile returns the path of a claim on a file.
func cutFile(claim string) (file string, ok bool) {
	for _, kind := range []string{pathClaim, fileClaim, partClaim} {
		if file, ok := strings.CutPrefix(claim, kind); ok {
			return file, true
		}
	}
	return "", false
}

// claimed returns what a NodeConfig claims. An invalid one has claims too, as far as
// they are readable: no other takes its place before it is fixed. Without a name it has
// none.
//
// vague is true if the list may be incomplete: the type is unknown, or a claim contains a
// template or is unreadable, such as that of a misspelt parameter.
func claimed(nc *v1alpha1.NodeConfig, handlers *plugin.Registry[handler.Handler]) (claims []string, partial bool) {
	h, err := handlers.Lookup(nc.Spec.Type)
	if err != nil || nc.Name == "" {
		return nil, true
	}
	return claimsOf(h, nc.Spec.Params)
}

func claimsOf(h handler.Handler, params map[string]string) (claims []string, partial bool) {
	d, ok := h.(handler.Describer)
	if !ok {
		return nil, true
	}
	claims = staticClaims(d, params)
	return claims, len(claims) < len(d.Claims(params))
}

// staticClaims returns the readable claims that follow from parameters. Those with templates are
// not. A part has no claim if its file has none.
func staticClaims(d handler.Describer, params map[string]string) []string {
	fileUnknown := false
	return slices.DeleteFunc(d.Claims(params), func(claim string) bool {
		_, what, _ := strings.Cut(claim, ":")
		file, is := cutFile(claim)
		_, _, home := accounts.InHome(file)
		drop := fileUnknown || v1alpha1.IsTemplate(claim) || what == "" || is && (!path.IsAbs(file) && !home || len(file) > maxPath)
		fileUnknown = fileUnknown || drop && strings.HasPrefix(claim, partClaim)
		return drop
	})
}

// Subject returns what the NodeConfig manages, for messages: a path, or a claim such as
// package:NAME. It is empty if that is unknown.
func (c *Config) Subject() string {
	if len(c.claims) == 0 {
		return ""
	}
	if file, is := cutFile(c.claims[0]); is {
		return file
	}
	return c.claims[0]
}

// maxPath is the length of the longest valid path in bytes. A longer one claims
// nothing.
const maxPath = 4095

// Claims finds conflicts: two NodeConfigs that claim the same thing. The older one is
// the owner. Files are compared after following symlinks and mounts on the machine, or
// by path if there is no machine.
//
// A NodeConfig in conflict is not managed and owns nothing, so its other claims are
// free for the next one. Suspended and invalid NodeConfigs own what they claim; for an
// invalid one no conflict is reported.
//
// Set looks up the files. The cost of a change depends on its own claims and the claims
// that share something with them, not on all claims. Claims is safe for concurrent use.
type Claims struct {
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
	unsaved bool      // claims differ from those in ClaimsFile
}

// A member is a NodeConfig and what it claims, in the order of its claims.
type member struct {
	id       string
	config   *Config
	known    []string // the last claims that were all readable
	seen     int      // Claims.changes when its claims were looked up
	claims   []claim
	conflict error
}

// A claim is on one thing. Two claims on one thing conflict unless both share it.
type claim struct {
	resource
	text   string
	shares bool
}

// NewClaims compares files on machine, or by path if machine is nil.
func NewClaims(view *host.View) *Claims {
	return &Claims{
		view: view, members: map[string]*member{}, byResource: map[resource]map[*member]bool{}, directories: map[string]resource{}, changed: map[string]bool{},
		missing: errors.New("they were not read yet"),
	}
}

// Set records what a NodeConfig claims and replaces the previous claims of that ID.
func (c *Claims) Set(id string, config *Config) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.set(id, config)
}

func (c *Claims) set(id string, config *Config) {
	m := c.members[id]
	if m == nil {
		m = &member{id: id, config: new(Config)}
		c.members[id] = m
	}
	c.release(m)
	c.edited = c.edited || !config.equivalent(m.config)
	c.unsaved = c.unsaved || !config.Created.Equal(m.config.Created) || !config.partial && !slices.Equal(config.claims, m.known)
	t := resolver{view: c.view, directories: c.directories}
	m.config, m.claims, m.seen = config, t.of(config.claims), c.changes
	if config.partial {
		m.claims = append(m.claims, t.of(m.known)...)
	} else {
		m.known = config.claims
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
func (c *Claims) Remove(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(id)
}

func (c *Claims) remove(id string) {
	if m := c.members[id]; m != nil {
		c.release(m)
		delete(c.members, id)
		delete(c.changed, id)
		c.edited, c.unsaved = c.edited || !m.config.equivalent(new(Config)), true
	}
}

// release removes a claimant from its things.
func (c *Claims) release(m *member) {
	for _, on := range m.claims {
		if delete(c.byResource[on.resource], m); len(c.byResource[on.resource]) == 0 {
			delete(c.byResource, on.resource)
		}
		c.dirty = append(c.dirty, on.resource)
	}
}

// Conflict returns why a NodeConfig must not be managed, or nil.
func (c *Claims) Conflict(id string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.resolveConflicts()
	if m := c.members[id]; m != nil {
		return m.conflict
	}
	return nil
}

// Changed returns the IDs whose Conflict has changed since the last call.
func (c *Claims) Changed() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.resolveConflicts()
	ids := slices.Sorted(maps.Keys(c.changed))
	clear(c.changed)
	return ids
}

// resolveConflicts finds the owners again for all changed things and those connected with them.
func (c *Claims) resolveConflicts() {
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
		before := ErrorText(m.conflict)
		if m.conflict = m.acquire(owners); ErrorText(m.conflict) != before {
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
	config *Config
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

// An exclusive target is managed only while no older NodeConfig claims the same thing.
// It looks its claims up again before a change, under the machine's lock, and after a
// change of any target: a new directory or symlink may lead to the same file.
type exclusive struct {
	drift.Planner
	claims *Claims
	id     string
	config *Config
}

func (e exclusive) Texts(ctx context.Context) drift.Texts { return drift.TextsOf(ctx, e.Planner) }

func (e exclusive) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	if err := e.claims.recheck(e.id); err != nil {
		return nil, nil, report.Invalid(err)
	}
	return e.Planner.Observe(ctx)
}

// hostChanged looks up the claims of a NodeConfig after it has changed the machine.
func (c *Claims) hostChanged(id string, config *Config) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.changes++
	c.set(id, config)
}

// recheck looks up the claims of a NodeConfig if a target has changed the machine since,
// and returns its conflict. One that was deleted during its run claims nothing any more.
func (c *Claims) recheck(id string) error {
	c.mu.Lock()
	if m := c.members[id]; m != nil && m.seen != c.changes {
		c.set(id, m.config)
	}
	c.mu.Unlock()
	return c.Conflict(id)
}

func (e exclusive) Plan(ctx context.Context, r drift.Report) ([]drift.Step, error) {
	e.claims.Set(e.id, e.config)
	if err := e.claims.Conflict(e.id); err != nil {
		return nil, report.Invalid(err)
	}
	steps, err := e.Planner.Plan(ctx, r)
	for i, s := range steps {
		if do := s.Do; do != nil {
			steps[i].Do = func(ctx context.Context) (bool, error) {
				changed, err := do(ctx)
				if changed {
					e.claims.hostChanged(e.id, e.config)
				}
				return changed, err
			}
		}
	}
	return steps, err
}
