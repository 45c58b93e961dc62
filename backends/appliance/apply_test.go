package appliance

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"maps"
	"os"
	"os/exec"
	"strings"
	"testing"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/contract"
)

func applyEnv(t *testing.T, root string, out io.Writer) plugin.Env {
	e := env(root, appliancetest.NoCommands{TB: t})
	e.Out, e.Err, e.UID, e.Handlers = out, io.Discard, os.Geteuid(), plugin.NewRegistry[handler.Handler]("handler")
	e.Handlers.Register("file", file.New())
	e.Handlers.Register("link", file.Link{})
	return e
}

// runApply runs "keel spec apply" and returns its exit code, output and error.
func runApply(t *testing.T, root, spec string, s applySettings) (int, string) {
	t.Helper()
	s.Spec, s.Conf, s.Output = appliancetest.Tree{"s": spec}.Write(t)+"/s", cmp.Or(s.Conf, "/etc/inithooks.conf"), cmp.Or(s.Output, "text")
	var out strings.Builder
	if err := applyCommand().Run(t.Context(), applyEnv(t, root, &out), &s); err != nil {
		return exitCode(err), out.String() + err.Error()
	}
	return 0, out.String()
}

// diffHost returns the findings of "keel diff".
func diffHost(t *testing.T, root, spec string) (r drift.Report) {
	t.Helper()
	all, err := diffTargets(appliancetest.ParseSpec(t, spec), appliancetest.HostAt(t, root, nil))
	if err != nil {
		t.Fatal(err)
	}
	for _, result := range drift.CheckAll(t.Context(), all, 1) {
		r = append(r, result.Before...)
	}
	return r
}

func TestApply_offline(t *testing.T) {
	files, spec := appliancetest.Example(t, "../..")
	root := files.Write(t)
	roundTrip := func(wantAppliance bool) {
		_, generated, log := runInspect(t, inspectSettings{Root: root})
		if r := diffHost(t, root, generated); !r.InSync() || strings.Contains(generated, "\noverlays:") != wantAppliance {
			t.Errorf("round trip:\n%s%s", log, verdicts(r))
		}
	}
	roundTrip(false)
	before := contract.Snapshot(t, root)
	if code, out := runApply(t, root, spec, applySettings{System: true, DryRun: true}); code != 0 || !strings.Contains(out, "instance.fqdn: would write /etc/hosts") {
		t.Errorf("dry run: exit %d: %s", code, out)
	}
	before.Unchanged(t, root, "a dry run")
	for _, spec := range []string{spec, strings.ReplaceAll(spec, "enabled: true", "enabled: false")} {
		if diffHost(t, root, spec).InSync() {
			t.Fatal("no drift before apply")
		}
		if code, out := runApply(t, root, spec, applySettings{SystemOnly: true}); code != 0 || !diffHost(t, root, spec).InSync() {
			t.Fatalf("exit %d: %s", code, out)
		}
		before = contract.Snapshot(t, root+"/etc")
		if code, out := runApply(t, root, spec, applySettings{SystemOnly: true, Output: "json"}); code != 0 || !json.Valid([]byte(out)) || !strings.Contains(out, `"changes": 0`) {
			t.Errorf("second apply: exit %d: %s", code, out)
		}
		before.Unchanged(t, root+"/etc", "a second apply")
		if err := os.WriteFile(root+apispec.DefaultPath, []byte(spec), 0o600); err != nil {
			t.Fatal(err)
		}
		roundTrip(true)
	}
	if got := verdicts(diffHost(t, t.TempDir(), spec)); !strings.Contains(got, "overlays unknown") {
		t.Errorf("without manifests:\n%s", got)
	}
}

func TestApply_refusals(t *testing.T) {
	type tree = appliancetest.Tree
	const ruleset, checks = "etc/keel/firewall/keel-manifest.nft", "etc/monit/conf.d/keel.conf"
	for _, tt := range []struct {
		files           tree
		spec            string
		code            int
		want, untouched string
	}{
		{tree{checks: "check system mine\n"}, "", 16, "keel.conf was not written by keel", checks},
		{tree{"etc/monit/conf.d/keel-manifest.conf": "mine"}, "", 16, "keel-manifest.conf was not written by keel", checks},
		{tree{"etc/monit/monitrc": "set daemon 1\ninclude /etc/monit/conf.d/*\n"}, "", 16, "needs 300 cycles", checks},
		{tree{ruleset: "flush ruleset\n"}, "", 16, "nft was not written by keel", ruleset},
		{tree{"etc/ssh/sshd_config": "Port 22\nPort=2222\n"}, "", 16, "would close SSH port 2222", ruleset},
		{tree{"etc/ssh/sshd_config": "ListenAddress [2001:db8::1]:23 rdomain x\n"}, "", 16, "would close SSH port 23", ruleset},
		{tree{"etc/ssh/sshd_config": "directory"}, "", 16, "cannot determine the SSH port", ruleset},
		{tree{"etc/hosts": "\x00\x00"}, "", 16, "instance.hostname: refused: ", "etc/hostname"},
		{tree{"etc/aliases": "root: |/bin/page\n"}, "", 16, "security.alerts is unknown", "etc/aliases"},
		{tree{"usr/share/zoneinfo/UTC": "TZif"}, "", 16, "is not a time zone", "etc/timezone"},
		{tree{"etc/resolv.conf": "nameserver 192.0.2.1\n"}, "network: {nameservers: [192.0.2.2]}", 16, "network.nameservers: not corrected", "etc/resolv.conf"},
		{nil, "network: {nameservers: [192.0.2.2]}", 13, "0 not corrected, 1 unknown", "etc/resolv.conf"},
		{tree{"usr/share/keel/appliances/core.yaml": "{}"}, "", 3, "base of web", "etc/hostname"},
		{tree{"s": "hunter2"}, "secrets: {db_password: {file: /s}}", 3, "mode must be 0600", "etc/inithooks.conf"},
		{tree{"s": "hunter2"}, "preseed: {KEY: {file: /s}}", 4, "mode must be 0600", "etc/inithooks.conf"},
		{tree{"etc/inithooks.conf": "directory"}, "", 5, "is a directory", "etc/hostname"},
		{tree{"etc/inithooks.conf": "A=b\n"}, "", 0, "0 failed", "etc/inithooks.conf"},
	} {
		files, spec := appliancetest.Example(t, "../..")
		maps.Copy(files, tt.files)
		root := files.Write(t)
		code, out := runApply(t, root, spec+tt.spec, applySettings{System: true})
		if content, _ := os.ReadFile(root + "/" + tt.untouched); code != tt.code || !strings.Contains(out, tt.want) || string(content) != files[tt.untouched] {
			t.Errorf("want exit %d, %q and no change to %s; got exit %d:\n%s", tt.code, tt.want, tt.untouched, code, out)
		}
	}
}

func TestApply_conf(t *testing.T) {
	const secret = "hunter2 '$(id)\"\\"
	root := appliancetest.Tree{"s": secret + "\n", "etc/inithooks.conf": "\n"}.Write(t)
	if err := os.Chmod(root+"/s", 0o600); err != nil {
		t.Fatal(err)
	}
	code, out := runApply(t, root, "version: 1\nsecrets: {root_password: {file: /s}, db_password: {generate: true}}", applySettings{})
	got, err := exec.CommandContext(t.Context(), "sh", "-c", `. "$0"; printf '%s %s ' "$ROOT_PASS" ${#DB_PASS}; ls -l "$0"`, root+"/etc/inithooks.conf").Output()
	if code != 0 || strings.Contains(out, "hunter2") || err != nil || !strings.HasPrefix(string(got), secret+" 26 -rw-------") {
		t.Errorf("exit %d: %s; the shell reads %q, %v", code, out, got, err)
	}
}

// TestApply_interrupted stops before each step in turn, without any rollback.
func TestApply_interrupted(t *testing.T) {
	files, spec := appliancetest.Example(t, "../..")
	files["etc/mailname"] = "core.example.org\n"
	want := files.Write(t)
	runApply(t, want, spec, applySettings{SystemOnly: true})
	for limit, steps := 0, 1; limit <= steps; limit++ {
		root := files.Write(t)
		env := applyEnv(t, root, io.Discard)
		planners, err := new(convergeSettings).targets(env, appliancetest.ParseSpec(t, spec), "spec.yaml")
		if err != nil {
			t.Fatal(err)
		}
		steps = 0
		for _, p := range planners {
			drift.Ensure(t.Context(), p, drift.Options{Hook: func(_ context.Context, _ int, _ drift.Step, done *drift.Outcome) error {
				if done == nil {
					if steps++; steps > limit {
						panic("killed")
					}
				}
				return nil
			}})
		}
		code, out := runApply(t, root, spec, applySettings{SystemOnly: true})
		if diff, err := exec.CommandContext(t.Context(), "diff", "-r", "--no-dereference", "-x", "run", "-x", "history", want, root).CombinedOutput(); code != 0 || err != nil {
			t.Errorf("after %d steps: exit %d: %s%s", limit, code, out, diff)
		}
	}
}

// A conf that cannot be read may hold the only copy of generated secrets.
func TestApply_keepsAnUnreadableConf(t *testing.T) {
	oversized := strings.Repeat("#", 2<<20) // which even root fails to read
	root := appliancetest.Tree{"etc/inithooks.conf": oversized}.Write(t)

	code, out := runApply(t, root, "version: 1\nsecrets: {db_password: {generate: true}}", applySettings{})
	if code == 0 || !strings.Contains(out, "/etc/inithooks.conf") {
		t.Errorf("exit %d: %s; want a failure that names the conf", code, out)
	}

	if got, err := os.ReadFile(root + "/etc/inithooks.conf"); string(got) != oversized {
		t.Errorf("the conf has %d bytes, %v, want it unchanged", len(got), err)
	}
}
