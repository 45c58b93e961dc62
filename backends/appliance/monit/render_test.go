package monit

import (
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/manifest"
)

func TestMounts(t *testing.T) {
	mounts, warnings := Mounts(`1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 0:5 / /tmp rw - tmpfs tmpfs rw
3 1 8:2 /sub /bind rw - xfs /dev/sda2 rw
4 1 8:2 / /srv rw shared:1 - xfs /dev/sda2 rw
5 1 8:2 / /again rw - xfs /dev/sda2 rw
6 1 0:9 /@home /home rw - btrfs /dev/sdb rw
7 1 8:3 / /my\040disk rw - ext4 /dev/sda3 rw
8 1 8:4 / /run/media rw - vfat /dev/sda4 rw
`)
	if !slices.Equal(mounts, []string{"/", "/home", "/srv"}) || len(warnings) != 1 {
		t.Errorf("got %q, %q", mounts, warnings)
	}
}

func TestRenderChecks_uniqueNames(t *testing.T) {
	text, err := Settings{Cycle: 60, Keel: "/keel"}.RenderChecks(nil, []string{"/", "/root", "/a-b", "/a/B"})
	if services, invalid := conf.ParseMonitChecks(text); err != nil || invalid != nil || len(services) != 16 {
		t.Errorf("%v, %v:\n%s", err, invalid, text)
	}
}

func TestNeedsQuotes_findsWhatCouldEndACommand(t *testing.T) {
	for _, arg := range []string{"plain", "", "a b", "a\tb", "a\nb", "a\rb", `a"`, "a'", `a\`} {
		if got := needsQuotes(arg); got == (arg == "plain") {
			t.Errorf("%q: got %t", arg, got)
		}
	}
}

func TestProbe_restartsOnlyIfTheManifestSaysSo(t *testing.T) {
	for _, action := range []string{"alert", "restart"} {
		w := Settings{Cycle: 60}.newWriter("a test")
		w.probe(manifest.Check{OnFailure: action}, "::1", manifest.Process{Limit: new(manifest.RestartLimit)})

		if strings.Contains(w.String(), "then restart") != (action == "restart") {
			t.Errorf("%s: got\n%s", action, w.String())
		}
	}
}
