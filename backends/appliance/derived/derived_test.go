package derived

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/appliance/firewall"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/monit"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/must"
)

// newHost returns an offline host with the given files.
func newHost(t *testing.T, files map[string]string) observe.Inspector {
	t.Helper()

	root := t.TempDir()
	must.NoError(t, os.Chmod(root, 0o755))

	for name, text := range files {
		must.NoError(t, os.MkdirAll(filepath.Dir(root+name), 0o755))
		must.NoError(t, os.WriteFile(root+name, []byte(text), 0o644))
	}

	h, release, err := observe.Inspector{Root: root}.Open()
	must.NoError(t, err)
	t.Cleanup(release)

	return h
}

func TestCompareFile_tellsEditedFromUnreadable(t *testing.T) {
	h := newHost(t, map[string]string{"/same": "drop", "/edited": "drop, accept", "/damaged": "\x00"})

	for name, want := range map[string]any{
		"/same":    "rules",
		"/edited":  "a file that differs from it",
		"/missing": nil,
		"/damaged": *h.ReadFile("/damaged").Problem,
	} {
		if diff := cmp.Diff(want, compareFile(h, name, "rules", "drop", nil).observed); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestFirewallPersistent_needsEveryPart(t *testing.T) {
	for _, replaced := range []string{"", firewall.UnitFile, firewall.DropInFile, firewall.UnitLink} {
		h := newHost(t, map[string]string{firewall.UnitFile: firewall.Unit, firewall.DropInFile: firewall.DropIn})
		must.NoError(t, os.MkdirAll(filepath.Dir(h.Root+firewall.UnitLink), 0o755))
		must.NoError(t, os.Symlink(firewall.UnitFile, h.Root+firewall.UnitLink))

		if replaced != "" {
			must.NoError(t, os.Remove(h.Root+replaced))
			must.NoError(t, os.WriteFile(h.Root+replaced, []byte("[Unit]\n"), 0o644))
		}

		if got := firewallPersistent(t.Context(), h, nil).observed; got != (replaced == "") {
			t.Errorf("with %q replaced: persistent = %v", replaced, got)
		}
	}
}

func TestReadUnits_neverTakesUnreadableForDisabled(t *testing.T) {
	h := newHost(t, map[string]string{"/etc/systemd/system/web.service": ""})
	must.NoError(t, os.Symlink("loop.wants", h.Root+"/etc/systemd/system/loop.wants"))

	if units, err := ReadUnits(t.Context(), h, []string{"web.service"}); err == nil {
		t.Errorf("ReadUnits = %v, want an error", units)
	}
}

func TestMonitFile_withholdsCredentials(t *testing.T) {
	files, spec := appliancetest.Example(t, "../../..")
	files[monit.ManifestFile] = "allow admin:hunter2\n"

	h := appliancetest.HostAt(t, files.Write(t), nil)
	h.Spec = appliancetest.ParseSpec(t, spec)

	chain, err := manifest.Catalog{Host: h}.Chain("web")
	must.NoError(t, err)

	if got := monitFile(t.Context(), h, chain.SelectDefaults("")).texts.Observed; string(got) != "allow admin:(withheld)\n" {
		t.Errorf("got %q", got)
	}
}
