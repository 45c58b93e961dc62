package nodeconfig

import (
	"cmp"
	"encoding/hex"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/handler"
)

// An object is an entry of the inventory that the spec declares.
type object struct {
	inventory.Entry
	handler   handler.Handler
	described handler.Object
}

// objects returns what a resource of c leaves on a host.
func (c *Config) objects(r describedResource) (objects []object) {
	for _, described := range r.described.Objects {
		o := object{handler: r.handler, described: described}

		o.Entry = inventory.Entry{
			Handler:       r.Type,
			Resource:      r.Name,
			Claim:         claims.Identity(described),
			Files:         claims.Files(described.Claims()),
			Digest:        digestOf(r.Type, described.Params),
			Absent:        described.Absent,
			Watches:       r.described.Watches,
			Sensitive:     c.sensitive,
			Secret:        c.secretResources[r.Name] && !described.Absent,
			PruneEarly:    described.PruneEarly,
			PruneTogether: described.PruneTogether,
		}

		if o.identify(c) {
			objects = append(objects, o)
		}
	}

	return objects
}

// digestOf returns inventory.Entry.Digest.
func digestOf(handlerName string, params map[string]string) string {
	texts := []string{handlerName}
	for _, name := range slices.Sorted(maps.Keys(params)) {
		texts = append(texts, name, params[name])
	}

	return hex.EncodeToString(handler.Digest(texts...)[:16])
}

// identify sets the ID, the label and the traits. It returns false if nothing identifies the object.
func (o *object) identify(c *Config) bool {
	o.ID = inventory.IDOf(o.Claim)
	o.Label = redactor{values: c.Hidden}.text(o.Claim.String())

	script := o.described.Script
	if script == nil {
		return !o.Claim.IsZero()
	}

	o.ID = inventory.ID(c.Name, o.Resource)
	if hasDefaultName(o.Resource, o.Handler) { // which is only a position
		o.ID = inventory.ID(c.Name, o.Handler, script.Guard)
	}

	if o.Claim.IsZero() {
		o.Label = o.Handler + " " + cmp.Or(o.Resource, c.Name)
	}

	for _, trait := range script.Traits() {
		o.Traits = append(o.Traits, inventory.ID(trait))
	}

	return true
}

func hasDefaultName(name, handlerName string) bool { return strings.HasPrefix(name, handlerName+"[") }

// is reports whether an entry stands for the object.
func (o *object) is(e inventory.Entry) bool {
	if o.IsArchive() {
		return o.Claim == e.Claim
	}

	return o.ID == e.ID
}

// identifyArchives gives each declared archive the ID, and so the history, of the one that it replaces in its
// directory. Pruning that one would bring back what both have overwritten.
func identifyArchives(declared []object, list *inventory.List) {
	var changed []*object

	free := slices.DeleteFunc(slices.Clone(list.Entries), func(e inventory.Entry) bool { return !e.IsArchive() })

	take := func(o *object, matches func(inventory.Entry) bool) bool {
		i := slices.IndexFunc(free, matches)
		if i >= 0 {
			o.ID = free[i].ID
			free = slices.Delete(free, i, i+1)
		}

		return i >= 0
	}

	for i := range declared {
		if o := &declared[i]; o.IsArchive() && !take(o, o.is) {
			changed = append(changed, o)
		}
	}

	for _, o := range changed {
		inDirectory := func(e inventory.Entry) bool { return !e.Left && e.Claim.In == o.Claim.In }
		hasName := func(e inventory.Entry) bool { return inDirectory(e) && e.Resource == o.Resource }

		if take(o, hasName) || take(o, inDirectory) {
			continue
		}

		// A later version may have taken over this ID.
		for list.Find(o.ID) != nil {
			o.ID = inventory.ID(o.ID)
		}
	}
}

// commandsOf returns claims.Claimant.Commands.
func (c *Config) commandsOf(spec describedSpec) map[string]string {
	commands := map[string]string{}

	for _, r := range spec.all {
		if _, mayHaveScripts := r.handler.(handler.Undoer); !mayHaveScripts || skipped(r.Resource) {
			continue
		}

		for _, o := range c.objects(r) {
			for _, trait := range o.Traits {
				commands[trait] = o.ID
			}
		}
	}

	return commands
}
