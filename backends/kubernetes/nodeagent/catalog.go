package nodeagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
)

// entry is a snapshot of one NodeConfig on this node. The zero value stands for a
// NodeConfig that no longer exists.
type entry struct {
	// document comes from the source. It may be invalid.
	document *nodeconfig.Document
	// resolved is the result of catalog.render, or nil until the facts are known. To save memory, the rendered
	// templates are dropped from it, and produced again for each run.
	resolved *nodeconfig.Config
	// conflict is set if an older NodeConfig claims the same resource.
	conflict error
	// bootID identifies the current boot of the node, if the source knows it. It is reported with each result.
	bootID string
}

// awaitingData reports whether a referenced ConfigMap or Secret has not synced yet.
func (e entry) awaitingData() bool {
	return e.resolved != nil && errors.Is(e.resolved.Err, source.ErrNotSynced)
}

// excluded reports whether the nodeSelector does not match this node.
func (e entry) excluded() bool {
	return e.resolved != nil && e.resolved.Intent == nodeconfig.NotSelected
}

// managed reports whether the NodeConfig is valid, selects this node and has no conflict. Runs apply such a NodeConfig
// unless it is suspended.
func (e entry) managed() bool {
	return e.resolved != nil && e.resolved.Err == nil && !e.excluded() && e.conflict == nil
}

func (e entry) claimant() *claims.Claimant {
	if e.resolved == nil {
		return e.document.Unrendered().Claimant()
	}

	return e.resolved.Claimant()
}

// revision identifies the desired state of a NodeConfig.
type revision struct {
	uid        types.UID
	generation int64
	digest     string
	secrets    drift.Secret
	excluded   bool
}

func (e entry) revision() (r revision) {
	if d := e.document; d != nil {
		r.uid = d.UID
		r.generation = d.Generation
	}

	if c := e.resolved; c != nil {
		r.digest = c.Digest
		r.secrets = c.Secrets
		r.excluded = c.Intent == nodeconfig.NotSelected || c.Intent == nodeconfig.Leaving
	}

	return r
}

// catalog holds the desired state: the NodeConfigs of a source, resolved against the
// facts of this node and checked for conflicts.
type catalog struct {
	env     plugin.Env
	source  source.Source
	facts   factCache
	entries map[string]entry // by name
	refs    refIndex
	// retained, if set, returns the committed revision that a rollout still enforces for a NodeConfig, or nil. The
	// NodeConfig keeps the claims of that revision.
	retained func(*nodeconfig.Config) *nodeconfig.Revision
	// host serves the template functions that query the host.
	host  *nodeconfig.Applier
	stale []string // entries to resolve again

	synced    bool  // the source has been read completely at least once
	sourceErr error // from the latest read
}

func newCatalog(env plugin.Env, src source.Source, factsInterval time.Duration) *catalog {
	return &catalog{
		env:     env,
		source:  src,
		facts:   factCache{interval: factsInterval, log: env.Log},
		entries: map[string]entry{},
		refs:    refIndex{keys: map[string][]string{}, users: map[string]map[string]bool{}},
	}
}

// sync fetches the latest changes to NodeConfigs, renders the affected ones for this node, and
// returns the names of the changed and the deleted NodeConfigs. changed is empty until the initial
// load is complete. The call that completes it returns all NodeConfigs as changed.
func (c *catalog) sync(ctx context.Context, a *nodeconfig.Applier, hostAvailable bool) (changed, deleted []string) {
	c.host = a

	wasReady := c.ready()
	changes, err := c.source.Changes(ctx)
	if ctx.Err() != nil {
		return nil, nil
	}

	c.sourceErr = err
	if err == nil && !changes.Partial {
		c.synced = true
	}

	dirty := map[string]bool{} // the entries to resolve again
	for _, d := range changes.Updated {
		c.entries[d.Name] = entry{document: d}
		dirty[d.Name] = true
	}

	deleted = c.remove(changes.Deleted, a)
	c.takeStale(dirty)

	for _, key := range changes.Data {
		maps.Copy(dirty, c.refs.users[key])
	}

	if changes.Facts {
		c.facts.invalidate()
	}
	if hostAvailable {
		c.refreshFacts(ctx, a, dirty)
	}
	if c.facts.current != nil {
		c.resolve(dirty, a.Claims)
	}

	switch {
	case wasReady:
		changed = slices.Collect(maps.Keys(dirty))
	case c.ready():
		changed = slices.Collect(maps.Keys(c.entries))
	}

	return changed, deleted
}

// add inserts a NodeConfig that the agent has made up itself, such as the empty stand-in that
// cleans up after a deleted NodeConfig. The next sync renders it.
func (c *catalog) add(d *nodeconfig.Document) {
	c.entries[d.Name] = entry{document: d}
	c.stale = append(c.stale, d.Name)
}

// hasDocuments reports whether the catalog has any NodeConfig other than the stand-ins (tombstones) that prune deleted
// NodeConfigs.
func (c *catalog) hasDocuments() bool {
	for _, e := range c.entries {
		if !e.document.Deleted {
			return true
		}
	}

	return false
}

// remove deletes the named NodeConfigs from the catalog, so that other NodeConfigs may manage their
// files and packages. It returns the names that existed.
func (c *catalog) remove(names []string, a *nodeconfig.Applier) (removed []string) {
	for _, name := range names {
		if _, ok := c.entries[name]; !ok {
			continue
		}

		delete(c.entries, name)
		c.refs.set(name, nil)
		a.Claims.Remove(name)
		removed = append(removed, name)
	}

	return removed
}

// takeStale moves the names in c.stale to dirty, the set of NodeConfigs that must be rendered and
// checked for conflicts again. It drops the names of NodeConfigs that no longer exist.
func (c *catalog) takeStale(dirty map[string]bool) {
	for _, name := range c.stale {
		if _, ok := c.entries[name]; ok {
			dirty[name] = true
		}
	}

	c.stale = nil
}

// refreshFacts reads the node's facts, such as its labels and OS, if the cached ones have expired.
// If they have changed, it adds the NodeConfigs that use facts to dirty, to be rendered again.
// After a reboot, it adds all NodeConfigs.
func (c *catalog) refreshFacts(ctx context.Context, a *nodeconfig.Applier, dirty map[string]bool) {
	previous := c.facts.current
	if !c.facts.refresh(ctx, c.source, &a.Tree.View, c.env.Now()) {
		return
	}

	newBoot := previous == nil || previous.Node.BootID != c.facts.current.Node.BootID
	for name, e := range c.entries {
		usesFacts := e.resolved != nil && e.resolved.Depends()
		if newBoot || usesFacts {
			dirty[name] = true
		}
	}
}

// resolve renders the NodeConfigs named in dirty for this node, tells registry which files and
// packages each one manages, and watches the ConfigMaps and Secrets that they use. If that starts
// or ends a conflict for another NodeConfig, its name is added to dirty.
func (c *catalog) resolve(dirty map[string]bool, registry *claims.Registry) {
	for name := range dirty {
		e := entry{document: c.entries[name].document, bootID: c.facts.current.Node.BootID}
		e.resolved = c.render(e)
		e.resolved.Spec = v1alpha1.NodeConfigSpec{}
		e.resolved.Hidden = nil

		var keys []string
		if valid := e.document.Effective(); valid != nil && !e.excluded() {
			keys = valid.DataKeys
		}

		c.entries[name] = e
		c.refs.set(name, keys)
		registry.Set(name, e.claimant())
	}

	if c.refs.modified {
		c.refs.modified = false
		c.source.WatchData(slices.Sorted(maps.Keys(c.refs.users)))
	}

	for _, name := range registry.Changed() {
		if _, ok := c.entries[name]; ok {
			dirty[name] = true
		}
	}

	for name := range dirty {
		e := c.entries[name]
		e.conflict = registry.Conflict(name)
		c.entries[name] = e
	}
}

// render returns the last valid version of an entry's NodeConfig, with its templates rendered. If no version was valid,
// the result is invalid.
func (c *catalog) render(e entry) *nodeconfig.Config {
	inputs := nodeconfig.Inputs{Facts: *c.facts.current, Find: c.source.Data, Host: c.host}
	config := cmp.Or(e.document.Effective(), e.document).Resolve(inputs, c.env.Handlers)

	if c.retained != nil {
		config = config.Retaining(c.retained(config), c.env.Handlers)
	}

	return config
}

// hostChanged is called after the host root was reopened. It tells the new Applier which files and other objects each
// NodeConfig manages, and discards the facts of the previous host.
func (c *catalog) hostChanged(a *nodeconfig.Applier) {
	c.facts.invalidate()
	for name, e := range c.entries {
		a.Claims.Set(name, e.claimant())
	}
}

// ready reports whether the NodeConfigs and the facts have been loaded. It never reverts
// to false.
func (c *catalog) ready() bool { return c.synced && c.facts.current != nil }

// err explains why the catalog is not ready or may be stale.
func (c *catalog) err() error {
	switch {
	case !c.synced:
		return cmp.Or(c.sourceErr, fmt.Errorf("NodeConfigs %w", source.ErrNotSynced))
	case c.facts.current == nil:
		return cmp.Or(c.facts.err, errors.New("facts not collected yet"))
	}

	return c.sourceErr
}

// incomplete returns an error while the source may have NodeConfigs that are missing from the catalog. In that state, a
// missing entry does not mean that its NodeConfig was deleted.
func (c *catalog) incomplete() error {
	if err := c.err(); err != nil {
		return err
	}
	return c.source.Incomplete()
}

// unsynced returns an error that lists everything that has not been loaded yet.
func (c *catalog) unsynced() error {
	if !c.ready() {
		return c.err()
	}

	var errs []error
	for _, name := range slices.Sorted(maps.Keys(c.entries)) {
		if e := c.entries[name]; e.awaitingData() {
			errs = append(errs, fmt.Errorf("%s: %w", name, e.resolved.Err))
		}
	}

	return errors.Join(errs...)
}

// refIndex tracks which NodeConfigs reference which ConfigMaps and Secrets.
type refIndex struct {
	keys     map[string][]string        // by NodeConfig name
	users    map[string]map[string]bool // NodeConfig names by key
	modified bool
}

func (i *refIndex) set(name string, keys []string) {
	if slices.Equal(i.keys[name], keys) {
		return
	}

	i.modified = true

	for _, key := range i.keys[name] {
		delete(i.users[key], name)
		if len(i.users[key]) == 0 {
			delete(i.users, key)
		}
	}

	delete(i.keys, name)

	for _, key := range keys {
		if i.users[key] == nil {
			i.users[key] = map[string]bool{}
		}

		i.users[key][name] = true
		i.keys[name] = keys
	}
}
