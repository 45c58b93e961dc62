package nodeconfig

import (
	"cmp"
	"fmt"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
)

// An object is an entry of the inventory that the spec declares.
type object struct {
	inventory.Entry
	handler   handler.Handler
	described handler.Object

	key string // its ID unless it takes over that of an earlier version
	// displaces is set for a script that has only its name or position in common with that version.
	displaces bool
}

// objects returns what a resource of c leaves on a host.
func (c *Config) objects(r v1alpha1.Resource, handlers *plugin.Registry[handler.Handler]) (objects []object) {
	h, _ := handlers.Lookup(r.Type) // an unknown type manages nothing
	resource := handler.Describe(h, r.Params)

	for _, described := range resource.Objects {
		o := object{handler: h, described: described}

		o.Entry = inventory.Entry{
			Handler:       r.Type,
			Resource:      r.Name,
			Claim:         claims.Identity(described),
			Files:         claims.Files(described.Claims()),
			Digest:        inventory.ID(fmt.Sprintf("%s %q", r.Type, described.Params)),
			Absent:        described.Absent,
			Follower:      len(resource.Watches) > 0,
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

// identify sets the ID, the label and the digests of a script. It returns false if nothing identifies the object.
func (o *object) identify(c *Config) bool {
	script := o.described.Script
	o.Label = o.Handler + " " + cmp.Or(o.Resource, c.Name)

	switch {
	case !o.Claim.IsZero():
		o.ID = inventory.IDOf(o.Claim)
		o.Label = redactor{values: c.Hidden}.text(o.Claim.String())
	case script == nil:
		return false
	case o.Follower:
		o.ID = inventory.ID(c.Name, o.Resource)
	default:
		o.ID = inventory.ID(c.Name, script.Guard)
	}

	o.key = o.ID

	if script != nil {
		o.Script = inventory.ID(script.Text)
	}
	if script != nil && script.Undo != "" {
		o.Undo = inventory.ID(script.Undo)
	}

	return true
}
