package nodeconfig

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/support/nodetest"
)

// printed returns the output of the subcommand facts on a host with an os-release.
func printed(t *testing.T, form, file string) (out string, err error) {
	t.Helper()
	w := nodetest.NewFixture(t)
	if err := os.MkdirAll(filepath.Join(w.Env.Root, "etc"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(w.Env.Root, "etc/os-release"), []byte("ID=debian\nNAME='Debian\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var buf bytes.Buffer
	w.Env.Out = &buf
	s := FactsCommand().Settings().(*factSettings)
	s.Root, s.Facts, s.Output = w.Env.Root, file, form
	err = FactsCommand().Run(t.Context(), w.Env, s)
	return buf.String(), err
}

func TestFacts_text(t *testing.T) {
	file := filepath.Join(t.TempDir(), "facts.yaml")
	given := "node: {name: \"web-\\e1\", externalIP: null, labels: {b: '', a: x}, conditions: {}, taints: [{key: gpu, effect: NoSchedule}], podCIDRs: [10.1.0.0/24, 'fd00::/64'], addresses: [{type: InternalIP, address: 10.0.0.1}]}\n"
	if err := os.WriteFile(file, []byte(given), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := printed(t, "text", file)
	if err != nil {
		t.Fatal(err)
	}
	const nobody = "unknown: not provided: add it to the --facts file\n"
	want := ".Node.Name              web-\\x1b1\n" +
		".Node.InternalIP        " + nobody +
		".Node.ExternalIP        (none)\n" +
		".Node.Hostname          " + nobody +
		".Node.Addresses         InternalIP=10.0.0.1\n" +
		".Node.Labels            a=x, b=\n" +
		".Node.Annotations       " + nobody +
		".Node.Taints            gpu=:NoSchedule\n" +
		".Node.PodCIDRs          10.1.0.0/24, fd00::/64\n" +
		".Node.Conditions        (empty)\n" +
		".Node.Capacity          " + nobody +
		".Node.Allocatable       " + nobody +
		".Node.KubeletVersion    " + nobody +
		".Node.ContainerRuntime  " + nobody +
		".Node.MachineID         " + nobody +
		".Node.BootID            " + nobody +
		".Node.SystemUUID        " + nobody +
		".Node.ProviderID        " + nobody +
		".Node.Architecture      " + nobody +
		".OS.ID                  debian\n" +
		".OS.IDLike              (empty)\n" +
		".OS.VersionID           (none)\n" +
		".OS.VersionCodename     (none)\n" +
		".OS.Name                unknown: line 2 of /etc/os-release: the closing quote is missing\n" +
		".OS.PrettyName          (none)\n" +
		".Kernel.Release         unknown: /proc/sys/kernel/osrelease not found: is /proc mounted below the root?\n" +
		".Cluster.ID             " + nobody +
		".Cluster.Name           " + nobody +
		".Cluster.Platform       " + nobody +
		".Cluster.Version        " + nobody +
		".Cluster.Server         " + nobody +
		".Vars                   (empty)\n"
	if diff := cmp.Diff(want, out); diff != "" {
		t.Errorf("printed (-want +got):\n%s", diff)
	}
}

func TestFacts_json(t *testing.T) {
	out, err := printed(t, "json", "")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		`"name": ".OS.ID",` + "\n" + `      "state": "known",` + "\n" + `      "value": "debian",` + "\n" + `      "reason": ""`,
		`"name": ".OS.VersionID",` + "\n" + `      "state": "none",` + "\n" + `      "value": null,`,
		`"name": ".Node.Name",` + "\n" + `      "state": "unknown",` + "\n" + `      "value": null,` + "\n" + `      "reason": "not provided`,
	} {
		if !bytes.Contains([]byte(out), []byte(want)) {
			t.Errorf("printed lacks %s:\n%s", want, out)
		}
	}
}

func TestFacts_unusableFile(t *testing.T) {
	dir := t.TempDir()
	bad := filepath.Join(dir, "bad.yaml")
	if err := os.WriteFile(bad, []byte("os: {id: 1}\nnodes: {}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		file string
		code int
		want string
	}{
		{filepath.Join(dir, "none"), report.ExitUnreadable, "facts " + filepath.Join(dir, "none") + ": no such file or directory"},
		{bad, report.ExitInvalid, "facts " + bad + ": line 1, column 10: os.id: must be a string, write id: \"1\"\n" +
			"facts " + bad + ": line 2: nodes: unknown key, did you mean node? valid keys are node, os, kernel, cluster, vars"},
	} {
		_, err := printed(t, "text", tt.file)
		exit := (*report.ExitError)(nil)
		if !errors.As(err, &exit) || exit.Code != tt.code || err.Error() != tt.want {
			t.Errorf("%s: error %v, want exit %d: %s", tt.file, err, tt.code, tt.want)
		}
	}
}
