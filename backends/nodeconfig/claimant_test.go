package nodeconfig

import (
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestClaimant_isLeavingUnlessSuspended(t *testing.T) {
	for _, isSuspended := range []bool{false, true} {
		c := &Config{Leaving: true, Suspend: isSuspended}

		if got := c.Claimant().Leaving; got == isSuspended {
			t.Errorf("suspended: %t, but leaving: %t", isSuspended, got)
		}
	}
}

func TestClaimant_isLeavingDuringAPause(t *testing.T) {
	c := &Config{Leaving: true, Rollout: &v1alpha1.Rollout{Paused: true}}

	if !c.Claimant().Leaving {
		t.Error("a pause would take back what the replacement has written")
	}
}
