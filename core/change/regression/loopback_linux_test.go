package regression

import (
	"errors"
	"net"
	"os/exec"
	"testing"

	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

func TestHost_LoopbackCheck(t *testing.T) {
	parts.Need(t, "root", "server-root")
	parts.InOwnNetwork(t, func() {
		load := func(rules string) {
			const script = `ip link set lo up
				nft "flush ruleset; table inet f { chain in { type filter hook input priority 0; $0; }; }"`

			if out, err := exec.Command("chroot", parts.Dir("server-root"), "sh", "-ec", script, rules).CombinedOutput(); err != nil {
				t.Fatalf("%s: %v: %s", rules, err, out)
			}
		}

		const reject = "tcp flags syn / syn,ack reject with tcp reset"

		load(reject)

		if err := (Host{}).LoopbackCheck().Run(t.Context()); err != nil {
			t.Errorf("without a local service: got %v", err)
		}

		database, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:5432")
		must.NoError(t, err)

		defer database.Close() //nolint:errcheck // it accepts nothing

		for rules, want := range map[string]error{
			reject:                                 ErrLoopback,
			"iif lo accept; " + reject:             nil,
			"tcp dport 5432 accept; " + reject:     nil,
			"tcp dport 5432 reject with tcp reset": nil,
		} {
			load(rules)

			if err := (Host{}).LoopbackCheck().Run(t.Context()); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", rules, err, want)
			}
		}
	})
}
