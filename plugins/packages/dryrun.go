package packages

import (
	"context"
	"slices"

	"github.com/tlspu/keel/core/handler"
)

// A conflictChecker is a Tool that can simulate an installation.
type conflictChecker interface {
	// checkConflicts fails only if the installation would remove another package.
	checkConflicts(ctx context.Context, req handler.Request, change Change) error
}

// DryRun implements handler.DryRunner. It returns an error if a package that must change is held, or if the
// installation would remove another package. A package or version that is missing from the index is not an error,
// because Ensure would refresh the index.
func (h Handler) DryRun(ctx context.Context, req handler.Request) error {
	c, err := h.client(ctx, req)
	if err != nil {
		return nil // Observe reports it
	}

	if c.want.upgrade != nil {
		return nil
	}

	found, _ := c.observe(ctx, req) // Observe reports this error too
	if err := c.checkHolds(found); err != nil {
		return err
	}

	checker, ok := c.Tool.(conflictChecker)
	if !ok || c.want.absent {
		return nil
	}

	change := Change{Action: Install}

	for _, f := range slices.DeleteFunc(found, packageState.met) {
		offer, _ := c.Offer(ctx, req, f.pin.name) // after an error, the offer has no candidate
		if offer.Candidate == "" || !f.pin.accepts(offer.Candidate) {
			return nil
		}

		change.Items = append(change.Items, Item{Name: f.pin.name, Version: offer.Candidate})
	}

	return checker.checkConflicts(ctx, req, change)
}
