package nodeconfig

import (
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
)

func TestClaimant_isLeavingUnlessSuspended(t *testing.T) {
	for _, isSuspended := range []bool{false, true} {
		c := &Config{Metadata: Metadata{Suspend: isSuspended}}
		c.leave(new(inventory.List))

		if got := c.Claimant().Leaving; got == isSuspended {
			t.Errorf("suspended: %t, but leaving: %t", isSuspended, got)
		}
	}
}

func TestClaimant_isLeavingDuringAPause(t *testing.T) {
	c := &Config{Intent: Leaving, Metadata: Metadata{Rollout: &v1alpha1.Rollout{Paused: true}}}

	if !c.Claimant().Leaving {
		t.Error("a pause would take back what the replacement has written")
	}
}
