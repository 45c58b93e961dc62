package linux_test

import (
	"flag"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/support/machine"
)

func testCommand() []string { return []string{os.Args[0], "-test.run=^TestTestJail$"} }

func prerequisite(name, stateDir string) driver.Prerequisite {
	all := linux.Prerequisites(stateDir, netip.MustParsePrefix("10.77.0.0/22"), testCommand())

	return all[slices.IndexFunc(all, func(p driver.Prerequisite) bool { return p.Name == name })]
}

func TestTestJail(t *testing.T) {
	if os.Getpid() == 1 {
		fmt.Println(report.OneLine(linux.RunTestJail(t.Context(), flag.Arg(0), flag.Arg(1))))
		os.Exit(0)
	}

	machine.OnHost(t, machine.Options{Root: "jails-root", Containers: true}, func(t *testing.T) {
		const state = `cat /proc/self/mountinfo; ls /sys/class/net; nft list ruleset
			find /var/db /srv /sys/fs/cgroup -name '*preflight*'; pgrep -f '^/dev/init' || :`

		expect := func(stateDir, want string) {
			t.Helper()

			got, err := prerequisite("test jail", stateDir).Check(t.Context())
			if err != nil || !strings.Contains(got, want) || (got == "") != (want == "") {
				t.Errorf("got %q, %v, want %q", got, err, want)
			}
		}

		before := shell(t, state)

		if linux.RunTestJail(t.Context(), "runc", "/var/db/preflight") == nil {
			t.Error("it has run in the namespaces of the host")
		}

		shell(t, "mkdir -p /var/db/keel/new /var/db/keel/.keel-preflight/of-a-killed-run")
		expect("/var/db/keel/new/state", "")
		expect("/srv/on-overlayfs", "put --state-dir on")

		beforeRunc(t, "run --keep", "echo unknown flag --keep >&2; exit 1")
		expect("/var/db/keel", "")

		shell(t, "rm /usr/bin/crun")
		expect("/var/db/keel", "unknown flag --keep")

		if diff := cmp.Diff(before, shell(t, state)); diff != "" {
			t.Errorf("the host has changed:\n%s", diff)
		}
	})
}
