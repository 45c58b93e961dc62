package appliance

import (
	"maps"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/tlspu/keel/plugins/user"
	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestApply_dryRunPlansOnTopOfEarlierSteps(t *testing.T) {
	files, spec := appliancetest.Example(t, "../..")

	_, out := runApply(t, files.Write(t), spec, applySettings{SystemOnly: true, DryRun: true})
	for _, want := range []string{
		"  -127.0.1.1 core\n  +127.0.1.1 blog\n",
		"  -127.0.1.1 blog\n  +127.0.1.1 blog.example.org blog\n",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("want %q in:\n%s", want, out)
		}
	}
}

func TestApply_only(t *testing.T) {
	tests := []struct {
		only string
		code int
		want string
	}{
		{"locale", 0, "2 change(s)"},
		{"instance.hostname", 0, "2 change(s)"},
		{"firewall", 0, "4 change(s)"},
		{"users", 1, "the spec does not declare users"},
		{"monitor.checks", 1, "cannot be applied on its own"},
	}
	for _, tt := range tests {
		files, spec := appliancetest.Example(t, "../..")
		settings := applySettings{SystemOnly: true, convergeSettings: convergeSettings{Only: []string{tt.only}}}

		if code, out := runApply(t, files.Write(t), spec, settings); code != tt.code || !strings.Contains(out, tt.want) {
			t.Errorf("%s: exit %d:\n%s", tt.only, code, out)
		}
	}
}

func TestUndo_offline(t *testing.T) {
	files, spec := appliancetest.Example(t, "../..")
	original := files.Write(t)
	root := files.Write(t)

	runApply(t, root, spec, applySettings{SystemOnly: true})

	var out strings.Builder
	if err := undo(t, root, &out, "{}"); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}

	if diff, err := exec.CommandContext(t.Context(), "diff", "-r", original+"/etc", root+"/etc").CombinedOutput(); err != nil {
		t.Errorf("%s\n%s", diff, &out)
	}
}

// The runner of these tests fails them if a command runs.
func TestApply_runsNoProgramOfAnOfflineRoot(t *testing.T) {
	files, _ := appliancetest.Example(t, "../..")
	maps.Copy(files, appliancetest.Tree{"etc/passwd": "root:x:0:0::/root:/bin/sh\n", "etc/group": "root:x:0:\n"})
	root := files.Write(t)

	for _, spec := range []string{
		"users: {ops: {groups: []}}",
		"appliance: {name: web}\ninstallation: {mode: simple}\noverlays: {cache: enabled}",
	} {
		if err := os.WriteFile(root+"/spec", []byte("version: 1\n"+spec), 0o600); err != nil {
			t.Fatal(err)
		}

		var out strings.Builder
		env := applyEnv(t, root, &out)
		env.Handlers.Register("user", user.Handler{})

		settings := applySettings{specSettings: specSettings{Spec: root + "/spec"}, SystemOnly: true, Output: "text"}
		if err := applyCommand().Run(t.Context(), env, &settings); err == nil || !strings.Contains(out.String(), "add --run-root-tools") {
			t.Errorf("%s: %v\n%s", spec, err, &out)
		}
	}
}

func TestInspect_withheldKeyOptionsRoundTrip(t *testing.T) {
	const key = ` ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB`

	files := complete("blog")
	files["etc/passwd"] = "a:x:1:1::/a:/bin/sh\n"
	files["etc/group"] = ""
	files["a/.ssh/authorized_keys"] = `no-X11-forwarding,command="backup --token hunter2"` + key

	code, generated, _ := runInspect(t, inspectSettings{Root: files.Write(t)})
	if code != 0 || strings.Contains(generated, "hunter2") {
		t.Fatalf("exit %d:\n%s", code, generated)
	}

	inFull := "version: 1\nusers: {a: {authorized_keys: ['" + files["a/.ssh/authorized_keys"] + "']}}"

	for _, want := range []string{"same", "drift"} {
		for _, spec := range []string{generated, inFull} {
			got := formatReport(diffAll(t, spec, files), "/")
			if strings.Contains(got, "hunter2") || !strings.Contains(got, "users.a.authorized_keys: "+want) {
				t.Errorf("want %s:\n%s", want, got)
			}
		}

		files["a/.ssh/authorized_keys"] = `no-X11-forwarding,command="sh -i"` + key
	}
}

func TestDiff_acmeThatTheSpecDoesNotEnable(t *testing.T) {
	files := appliancetest.Tree{"etc/dehydrated/config": "", "etc/letsencrypt/renewal/blog.conf": ""}

	got := verdicts(diffAll(t, "version: 1\ntls: {acme: {domains: [blog.example.org]}}", files))
	if !strings.Contains(got, "tls.acme.enabled unknown") {
		t.Error(got)
	}
}

func TestReportedRecord_storedFormat(t *testing.T) {
	statetest.Check(t, "appliance", reportedFile, reportedFormat(), reportedRecord{Findings: []string{"locale.lang (drift)"}})
}

func TestApply_dryRunWithholdsSecrets(t *testing.T) {
	root := appliancetest.Tree{"etc/aliases": "tickets: \"|/usr/bin/post\n  -t hunter2\"\n"}.Write(t)

	_, out := runApply(t, root, "version: 1\nsecurity: {alerts: a@example.org}", applySettings{SystemOnly: true, DryRun: true})
	if strings.Contains(out, "hunter2") || !strings.Contains(out, "tickets:") {
		t.Error(out)
	}
}

// Without the refusal, each would write more than was asked for, or without the timer.
func TestApply_refusesFlagsThatItWouldIgnore(t *testing.T) {
	for want, settings := range map[string]applySettings{
		"mutually exclusive":        {System: true, SystemOnly: true},
		"--dry-run,":                {DryRun: true},
		"--confirm-within requires": {ConfirmWithin: "1m"},
		"--only requires":           {System: true, convergeSettings: convergeSettings{Only: []string{"locale"}}},
		"at least 1s":               {SystemOnly: true, ConfirmWithin: "soon"},
	} {
		root := appliancetest.Tree{"etc/hostname": "core\n"}.Write(t)

		if code, out := runApply(t, root, "version: 1\ninstance: {hostname: blog}", settings); code == 0 || !strings.Contains(out, want) {
			t.Errorf("%s: exit %d:\n%s", want, code, out)
		}
	}
}
