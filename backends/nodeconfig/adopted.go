package nodeconfig

import (
	"context"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/handler"
)

// An object is adopted if it was on the host before a NodeConfig declared it. Keel deletes no such object. This file
// tells the user what stays, at the moment when the inventory forgets it, and so only once.

// released returns the entries that are no longer in the next list, and that no NodeConfig declares.
func (s *inventorySync) released(next *inventory.List) []inventory.Entry {
	entries := slices.DeleteFunc(s.left(), func(e inventory.Entry) bool { return next.Find(e.ID) != nil || e.Absent })
	if len(entries) == 0 {
		return nil
	}

	successors, _ := s.successors(entries...) // an unreadable list can only add an object to the notes

	return slices.DeleteFunc(entries, func(e inventory.Entry) bool { return successors[e.ID].name != "" })
}

// noteAdopted names the adopted objects that stay on the host although they are no longer declared.
func (s *inventorySync) noteAdopted(ctx context.Context, released []inventory.Entry) {
	var labels []string

	remedy := "declare it with ensure: absent, or remove it by hand"

	for _, e := range released {
		if !s.staysAsAdopted(ctx, e) {
			continue
		}

		labels = append(labels, e.Label)

		if e.Claim.Kind == handler.KindUnit {
			remedy = "declare it with ensure: absent (a unit with active and enabled set to false), or remove it by hand"
		}
	}

	if len(labels) > 0 {
		s.note("keeping what was on the host before Keel: " + strings.Join(labels, ", ") + "; to remove an object, " + remedy)
	}
}

// staysAsAdopted reports whether the object of a released entry was on the host before Keel, and still is.
func (s *inventorySync) staysAsAdopted(ctx context.Context, e inventory.Entry) bool {
	switch {
	case e.IsScript(), e.Kept != "", e.Claim == handler.Claim{Kind: tools.User, Name: "root"}, s.isMissing(ctx, e):
		return false
	case !e.Pruned:
		return s.wasNeverChanged(e)
	default: // pruning has restored an original, which for most kinds of objects means that nothing is left
		return e.Claim.IsFile() || e.Claim.Kind == tools.User || e.Claim.Name == e.Claim.In // the last is a mode
	}
}

// noteRemainingAccess warns about each person who is no longer declared, but can still log in or become root.
func (s *inventorySync) noteRemainingAccess(ctx context.Context, released []inventory.Entry) {
	for _, e := range released {
		spec, _ := s.spec(e) // an unknown handler is no Revoker

		if revoker, ok := spec.Handler.(handler.Revoker); ok && e.Claim.Kind == tools.User {
			if warning := revoker.RemainingAccess(ctx, s.applier.Handlers.Request(spec), e.Claim); warning != "" {
				s.note(warning)
			}
		}
	}
}
