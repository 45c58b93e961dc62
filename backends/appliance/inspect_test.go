package appliance

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/golden"
)

// runInspect runs "keel inspect" and returns its exit code and its output with ROOT in
// place of the root.
func runInspect(t *testing.T, s inspectSettings) (code int, document, summary string) {
	t.Helper()
	var out, errs bytes.Buffer
	e := env(s.Root, appliancetest.NoCommands{TB: t})
	e.Out, e.Err = &out, &errs
	s.SecretsDir = "/etc/keel/secrets"
	err := inspectCommand().Run(t.Context(), e, &s)
	if exit := new(report.ExitError); errors.As(err, &exit) {
		code = exit.Code
		errs.WriteString("Error: " + err.Error() + "\n")
	} else if err != nil {
		t.Fatal(err)
	}
	return code, strings.ReplaceAll(out.String(), s.Root, "ROOT"), strings.ReplaceAll(errs.String(), s.Root, "ROOT")
}

// copyRoot gives a fixture the usual modes. Those in a checkout depend on a umask, and decide which keys sshd reads.
func copyRoot(t *testing.T, fixture string) string {
	t.Helper()

	root := filepath.Join(t.TempDir(), filepath.Base(filepath.Dir(fixture)))
	if err := os.CopyFS(root, os.DirFS(fixture)); err != nil {
		t.Fatal(err)
	}

	return root
}

// TestInspect_roundTrip: a document that inspect writes has no drift from the host it
// describes. It declares everything that diff observes, or the report explains why not. Neither
// changes the host.
func TestInspect_roundTrip(t *testing.T) {
	roots, err := filepath.Glob("../../test/fixtures/diff/*/root")
	if err != nil || len(roots) < 40 {
		t.Fatalf("%d roots, %v", len(roots), err)
	}
	const cannot = ": not inferred: not valid in a spec"
	for _, root := range roots {
		root := copyRoot(t, root)
		before := contract.Snapshot(t, root)
		_, document, summary := runInspect(t, inspectSettings{Root: root})
		if strings.Contains(document+summary, "hunter2") {
			t.Errorf("%s: a secret is in the output:\n%s\n%s", root, document, summary)
		}
		for _, x := range targets(appliancetest.ParseSpec(t, document), observe.NewInspector(env(root, appliancetest.NoCommands{TB: t}))) {
			r := drift.Check(t.Context(), x)
			for _, f := range r.Before {
				explained := f.Verdict == drift.NotDeclared &&
					(strings.Contains(summary, f.Path.String()+cannot) || strings.Contains(summary, "\n"+f.Path[0]+cannot))
				if f.Verdict != drift.Same && f.Verdict != drift.NotCompared && !explained {
					t.Errorf("%s: %s: %s, declared %v, observed %v %s", root, f.Path, f.Verdict, f.Declared, f.Observed, f.Reason)
				}
			}
		}
		before.Unchanged(t, root, "inspect and diff")
	}
}

// TestInspect_golden compares the output for whole appliances with inspect.yaml and
// inspect.txt beside their roots. The exit code is in the name of the document.
func TestInspect_golden(t *testing.T) {
	roots, err := filepath.Glob("../../test/fixtures/diff/appliance-*/root")
	if err != nil || len(roots) < 4 {
		t.Fatalf("%d roots, %v", len(roots), err)
	}
	for _, root := range roots {
		code, document, summary := runInspect(t, inspectSettings{Root: copyRoot(t, root)})
		for name, got := range map[string]string{fmt.Sprintf("inspect.%d.yaml", code): document, "inspect.txt": summary} {
			name = filepath.Join(filepath.Dir(root), name)
			golden.Check(t, name, got)
		}
	}
}

// TestInspect_keysWithOptions: a document declares the options of a key. A list with a line that
// sshd rejects is left out, and the spec is then incomplete.
func TestInspect_keysWithOptions(t *testing.T) {
	files := complete("blog")
	files["etc/passwd"], files["etc/group"] = "a:x:1:1::/a:/bin/sh\nb:x:2:2::/b:/bin/sh\n", ""
	files["a/.ssh/authorized_keys"] = "from=\"192.0.2.*, x\",no-pty ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB a@b\n"
	files["b/.ssh/authorized_keys"] = `command="a \\\\" hunter2",from="x" ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB` + "\n" + `from="command=",a\,command="b, hunter2" ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB` + "\n" + `environment=A="b"hunter2 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB` + "\n"
	root := files.Write(t)
	code, document, summary := runInspect(t, inspectSettings{Root: root})
	if code != 13 || !strings.Contains(document, `from="192.0.2.*, x",no-pty ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB a@b`) || strings.Contains(document+summary, "hunter2") ||
		!strings.Contains(summary, "users.b.authorized_keys: not inferred: not valid in a spec") {
		t.Errorf("exit %d, %s\n%s", code, document, summary)
	}
	if r := formatReport(diffAll(t, document, files), "/"); strings.Contains(r, "hunter2") || !strings.Contains(r, "users.a.authorized_keys: same") {
		t.Error(r)
	}
}

// complete returns a host with every required value.
func complete(hostname string) appliancetest.Tree {
	return appliancetest.Tree{
		"etc/hostname": hostname + "\n", "etc/resolv.conf": "", "etc/aliases": "root: ops@example.org\n",
		"etc/network/interfaces": "auto eth0\niface eth0 inet dhcp\n",
	}
}

// TestInspect_inexpressibleValues: the host accepts a name that a document does not.
func TestInspect_inexpressibleValues(t *testing.T) {
	root := complete("my_blog").Write(t)
	code, document, summary := runInspect(t, inspectSettings{Root: root})
	if code != report.ExitIncomplete || strings.Contains(document, "my_blog") ||
		!strings.Contains(summary, "instance.hostname: not inferred: not valid in a spec: domain \"my_blog\" is invalid\n") ||
		!strings.HasSuffix(summary, "Error: inspect: required fields not inferred: instance.hostname; the spec was written without them\n") {
		t.Errorf("exit %d, %s\n%s", code, document, summary)
	}
}

// The only interface has no address, so the document has none.
func TestInspect_noInterface(t *testing.T) {
	files := complete("blog")
	files["etc/network/interfaces"] = "auto eth0\niface eth0 inet static\n"
	code, document, summary := runInspect(t, inspectSettings{Root: files.Write(t)})
	if code != report.ExitIncomplete || !strings.HasSuffix(summary, "Error: inspect: required fields not inferred: network.interfaces; the spec was written without them\n") {
		t.Errorf("exit %d, %s\n%s", code, document, summary)
	}
}

// TestInspect_lineSeparator: a key that was copied from a web page may have one in its
// comment. YAML reads it as the end of a line, unless it is escaped.
func TestInspect_lineSeparator(t *testing.T) {
	files := complete("blog")
	files["etc/passwd"], files["root/.ssh/authorized_keys"] = "root:x:0:0::/root:/bin/sh\n", "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB my\u2028desk\u2029x\n"
	if code, document, summary := runInspect(t, inspectSettings{Root: files.Write(t)}); code != 0 || !strings.Contains(document, `"ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB my\Ldesk\Px"`) {
		t.Errorf("exit %d, %s\n%s", code, document, summary)
	}
}

func TestInspect_files(t *testing.T) {
	dir, root := t.TempDir(), complete("blog").Write(t)
	s := inspectSettings{Root: root, Output: filepath.Join(dir, "a.yaml"), Report: filepath.Join(dir, "a.txt")}
	if err := os.WriteFile(s.Output, []byte("old"), 0o644); err != nil {
		t.Fatal(err)
	}
	if code, out, errs := runInspect(t, s); code != 0 || out != "" || errs != "" {
		t.Errorf("exit %d, %q, %q", code, out, errs)
	}
	for file, want := range map[string]string{s.Output: "hostname: blog\n", s.Report: "spec complete\n"} {
		data, err := os.ReadFile(file)
		info, bad := os.Stat(file)
		if err != nil || bad != nil || !strings.Contains(string(data), want) || info.Mode() != 0o600 {
			t.Errorf("%s: %v, %v, %v, %s", file, err, bad, info.Mode(), data)
		}
	}
	if code, _, _ := runInspect(t, inspectSettings{Root: root, Output: s.Output, Report: dir + "/./a.yaml"}); code != report.ExitUsage {
		t.Errorf("exit %d for the document and the report in one file", code)
	}
	s.Output = filepath.Join(dir, "none", "a.yaml")
	if code, _, errs := runInspect(t, s); code != report.ExitOutput || !strings.Contains(errs, "create the directory "+filepath.Dir(s.Output)+" first") {
		t.Errorf("exit %d, %q", code, errs)
	}
}

func TestInspect_inputs(t *testing.T) {
	root := complete("blog")
	root["etc/mysql"] = "directory"
	root["etc/inithooks.conf"] = "export APP_PASS=hunter2\nexport APP_EMAIL=ops@example.org\nexport APP_API_TOKEN=hunter2\nexport APP_db_pass=hunter2\nexport APP_SMTP=smtp://a:hunter2@example.org\nexport APP_SITE=\"a b\"\n"
	root["etc/keel/monitor.json"] = `{"email": true, "ntfy": {"url": "https://ntfy.example.org/hunter2", "token_file": "/etc/token"}, "telegram": {"chat_id": -1001234567890, "token_file": "/etc/tg"}, "webhook": {"url_file": "/etc/hook"}}`
	code, document, summary := runInspect(t, inspectSettings{Root: root.Write(t)})
	_, got, _ := strings.Cut(document, "enabled: false\n")
	got, _, _ = strings.Cut(got, "hub:")
	want := `secrets:
  root_password:
    file: /etc/keel/secrets/root_password
  db_password:
    file: /etc/keel/secrets/db_password
  app_password:
    file: /etc/keel/secrets/app_password
app:
  email: ops@example.org
  options:
    site: a b
`
	if diff := cmp.Diff(want, got); diff != "" || code != 0 || strings.Contains(document+summary, "hunter2") {
		t.Errorf("exit %d, -want +got:\n%s\n%s", code, diff, summary)
	}
	_, got, _ = strings.Cut(document, "notify:\n")
	want = `    email: true
    telegram:
      chat_id: "-1001234567890"
      token:
        file: /etc/tg
    ntfy:
      url:
        file: /etc/keel/secrets/ntfy_url
      token:
        file: /etc/token
    webhook:
      url:
        file: /etc/hook
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}
