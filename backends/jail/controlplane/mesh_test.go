package controlplane

import (
	"testing"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/test/support/must"
)

func TestNetwork_staysEncryptedWithoutTheSetting(t *testing.T) {
	set := storeSettings{StateDir: t.TempDir(), Store: "bolt"}

	for _, step := range []struct {
		network string
		want    bool
	}{{"", false}, {"wireguard", true}, {"", true}, {"routed", false}} {
		t.Run(step.network, func(t *testing.T) {
			start(t, func(s *settings) { s.storeSettings, s.Network = set, step.network })
		})

		if got := must.Get(state.Decode(readStore(t, set))).Meta.Encrypted; got != step.want {
			t.Errorf("network %q: encrypted is %t", step.network, got)
		}
	}
}
