package hosts

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
	"github.com/tlspu/keel/test/support/released"
)

const installDefaults = `cp ../../../bin/keel "$0/usr/bin"
cp measure.sh defaults.sh "$0/srv"
cp /etc/resolv.conf "$0/etc"
cat "$1/etc/apt/sources.list" >>"$0/etc/apt/sources.list"
chroot "$0" sh -ec 'apt-get -q update; apt-get -q -y install --no-install-recommends acct time; systemctl disable acct'`

// BenchmarkDefaults measures what the tests before and after a good change cost. The peer is the newest released
// commit, which has only the lockout guard. Each command runs with sudo in an SSH login from another network.
//
// The aim is at most 0.25 s more CPU time for a change, and none for a pass that has nothing to do.
func BenchmarkDefaults(b *testing.B) {
	progress("boot a server with nginx")

	h := machine.Boot(b, machine.Options{Root: "server-root", Prepare: func(root string) error {
		if out, err := exec.Command("sh", "-euc", installDefaults, root, parts.Dir("debian-root")).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}

		return nil
	}})

	commits := released.All(b)
	must.NoError(b, os.WriteFile(h.Root()+"/usr/bin/keel-released", commits[len(commits)-1].Binary(b), 0o755))

	h.Exec(b, "sh", "-eu", "/srv/defaults.sh", "prepare")

	for _, change := range []string{"nothing", "motd", "nginx", "sshd", "script"} {
		b.Run(change, func(b *testing.B) {
			argv := []string{"sh", "-eu", "/srv/defaults.sh", change}
			now, before := append(slices.Clone(argv), "keel"), append(slices.Clone(argv), "keel-released")
			measure(b, h, now)
			measure(b, h, before)

			compare(b, h, "a change of "+change,
				&program{name: "`keel apply`", argv: now},
				&program{name: "the released `keel apply`", argv: before})
		})
	}
}
