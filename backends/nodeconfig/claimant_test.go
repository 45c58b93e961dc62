package nodeconfig

import "testing"

func TestClaimant_isLeavingUnlessSuspended(t *testing.T) {
	for _, isSuspended := range []bool{false, true} {
		c := &Config{Leaving: true, Suspend: isSuspended}

		if got := c.Claimant().Leaving; got == isSuspended {
			t.Errorf("suspended: %t, but leaving: %t", isSuspended, got)
		}
	}
}
