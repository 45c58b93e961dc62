package linux

import (
	"testing"
)

func TestForeignFirewall_onlyDockersIsOverruled(t *testing.T) {
	for chains, want := range map[string]bool{
		"FORWARD":                                false,
		"FORWARD DOCKER-USER":                    true,
		"FORWARD DOCKER-USER ufw-before-forward": true,
		"FORWARD DOCKER-USER ufw-user-forward":   false,
	} {
		if got := forwardHook().describePolicy("iptables", chains); got.isDockers != want {
			t.Errorf("%s: %+v", chains, got)
		}
	}
}
