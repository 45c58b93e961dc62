package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/appliance"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/golden"
)

const diffCases = "../../test/fixtures/diff"

// TestDiff_golden runs "keel diff" in each directory of test/fixtures/diff. It has a
// spec, a host's root and the expected text and JSON, with the exit code in the file
// names. Nothing below the root may change.
func TestDiff_golden(t *testing.T) {
	dirs, err := filepath.Glob(diffCases + "/*/root")
	if err != nil || len(dirs) < 20 {
		t.Fatalf("%d cases in %s: %v", len(dirs), diffCases, err)
	}
	for _, target := range dirs {
		target = filepath.Dir(target)
		t.Run(filepath.Base(target), func(t *testing.T) {
			c := newGoldenCase(t, target)
			before := contract.Snapshot(t, c.dir)
			code, text, errs := c.run("diff --spec /case/spec.yaml --root /case/root --format text")
			same, document, again := c.run("diff --spec /case/spec.yaml --root /case/root --format json")
			before.Unchanged(t, c.dir, "keel diff")
			if same != code || again != errs {
				t.Errorf("text exits %d and reports %q, JSON exits %d and reports %q", code, errs, same, again)
			}
			if strings.Contains(text+document+errs, "hunter2") { // the fixtures use this value for every secret
				t.Error("a secret is shown")
			}
			c.golden(fmt.Sprintf("out.%d.txt", code), text)
			c.golden(fmt.Sprintf("out.%d.json", code), document)
			c.golden("err.txt", errs)
			if document != "" {
				checkConsistent(t, code, text, document)
			}
		})
	}
}

// createSpecialFiles creates what git cannot store.
func createSpecialFiles(name, root string) error {
	file := func(name string) string { return filepath.Join(root, name) }
	switch name {
	case "pipes":
		return errors.Join(syscall.Mkfifo(file("etc/hostname"), 0o644), syscall.Mkfifo(file("etc/resolv.conf"), 0o644))
	case "hosts-large": // as used for blocking advertisements
		name := file("etc/hosts")
		names, err := os.ReadFile(name)
		blocked := bytes.Repeat([]byte("0.0.0.0 ads.example.net\n"), 3<<20/24)
		return errors.Join(err, os.WriteFile(name, append(blocked, names...), 0o644))
	case "too-large":
		var errs []error
		for _, large := range []string{file("etc/hosts"), file("etc/resolv.conf")} {
			errs = append(errs, os.WriteFile(large, nil, 0o644), os.Truncate(large, 100<<20))
		}
		return errors.Join(errs...)
	}
	return nil
}

type goldenCase struct {
	t           *testing.T
	b           *fixture
	target, dir string
}

// newGoldenCase copies a directory of test/fixtures/diff.
func newGoldenCase(t *testing.T, target string) goldenCase {
	t.Helper()
	f := newFixture(t)
	c := goldenCase{t: t, b: f, target: target, dir: filepath.Join(f.dir, "case")}
	if err := errors.Join(os.CopyFS(c.dir, os.DirFS(target)), createSpecialFiles(filepath.Base(target), filepath.Join(c.dir, "root"))); err != nil {
		t.Fatal(err)
	}
	return c
}

// run runs a command line in which /case stands for the case's directory, also in the
// output.
func (c goldenCase) run(line string) (code int, stdout, stderr string) {
	var out, errs safeBuffer
	args := strings.Fields(line)
	for i := range args {
		args[i] = strings.Replace(args[i], "/case", c.dir, 1)
	}
	a := c.b.app(&out, &errs, args...)
	a.now = func() time.Time { return time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC) }
	a.set.Backends = plugin.NewRegistry[plugin.Backend]("backend")
	a.set.Backends.Register("appliance", plugin.Backend{
		Name: "appliance", Kinds: []plugin.Kind{appliance.Kind()},
		Commands: appliance.Commands(),
	})
	code = a.run(c.b.ctx)
	moved := func(s string) string { return strings.ReplaceAll(s, c.dir, "/case") }
	return code, moved(out.String()), moved(errs.String())
}

// golden compares got with the named file. Text on standard output always has a file,
// for the exit code in its name.
func (c goldenCase) golden(name, got string) {
	c.t.Helper()
	path := filepath.Join(c.target, name)
	optional := name == "err.txt" || filepath.Ext(name) == ".json"
	if *golden.Update {
		stale, _ := filepath.Glob(filepath.Join(c.target, strings.Split(name, ".")[0]+".*"+filepath.Ext(name)))
		for _, old := range stale {
			if err := os.Remove(old); err != nil {
				c.t.Fatal(err)
			}
		}
		if got != "" || !optional {
			if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	want, err := os.ReadFile(path)
	if err != nil && (got != "" || !optional) {
		c.t.Errorf("no golden for what came out: %v\n%s", err, got)
		return
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		c.t.Errorf("%s (-want +got):\n%s", name, diff)
	}
}

// checkConsistent verifies that the text report, the JSON report and the exit code agree.
func checkConsistent(t *testing.T, code int, text, document string) {
	t.Helper()
	var d struct {
		Fields []struct {
			Field, Section, Status, Reason, Note string
			Declared, Observed                   any
		}
		Counts     map[string]int
		Drift      bool
		Incomplete bool
		ExitCode   int `json:"exit_code"`
	}
	if err := json.Unmarshal([]byte(document), &d); err != nil {
		t.Fatal(err)
	}
	counts := map[string]int{"same": 0, "drift": 0, "unknown": 0, "not_declared": 0, "not_compared": 0}
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	if len(lines) != len(d.Fields)+1 {
		t.Fatalf("%d lines for %d fields", len(lines), len(d.Fields))
	}
	for i, f := range d.Fields {
		counts[strings.ReplaceAll(f.Status, " ", "_")]++
		if !strings.HasPrefix(lines[i], f.Field+": "+f.Status+" (") {
			t.Errorf("line %d is %q, field %d is %s, %s", i+1, lines[i], i+1, f.Field, f.Status)
		}
		if f.Note != "" && f.Status != "drift" {
			t.Errorf("%s is %s with a note", f.Field, f.Status)
		}
	}
	if diff := cmp.Diff(counts, d.Counts); diff != "" {
		t.Errorf("counts (-fields +counts):\n%s", diff)
	}
	summary := fmt.Sprintf("diff: %d same, %d drift, %d unknown, %d not declared, %d not compared; ",
		counts["same"], counts["drift"], counts["unknown"], counts["not_declared"], counts["not_compared"])
	want, state := 0, "no drift"
	switch {
	case counts["drift"] > 0:
		want, state = report.ExitDrift, "drift found"
	case counts["unknown"] > 0:
		want, state = report.ExitIncomplete, "no drift, but declared fields could not be observed"
	}
	if lines[len(lines)-1] != summary+state {
		t.Errorf("summary is %q, want %q", lines[len(lines)-1], summary+state)
	}
	if code != want || d.ExitCode != want || d.Drift != (counts["drift"] > 0) || d.Incomplete != (counts["unknown"] > 0) {
		t.Errorf("exit %d, exit_code %d, drift %v, incomplete %v for %v", code, d.ExitCode, d.Drift, d.Incomplete, counts)
	}
}

// secretFile matches the references to secrets in a spec.
var secretFile = regexp.MustCompile(`file: "?(/[^ ,}"\n]+)`)

// TestSecrets_areInNoOutput: hunter2 is in every place for a secret: in specs, in
// the files they refer to, and in the configuration of services. No command shows it.
func TestSecrets_areInNoOutput(t *testing.T) {
	commands := []string{
		"diff --spec /case/spec.yaml --root /case/root --verbose",
		"diff --spec /case/spec.yaml --root /case/root --verbose -o json",
		"diff --spec /case/spec.yaml --root /case/root --verbose -o junit",
		"spec render --spec /case/spec.yaml --root /case/root --log-level debug",
		"spec validate --spec /case/spec.yaml --root /case/root --log-level debug",
		"spec validate --spec /case/spec.yaml --root /case/root --no-secret-files",
		"inspect --root /case/root --log-level debug",
	}
	dirs, err := filepath.Glob(diffCases + "/*/root")
	if err != nil {
		t.Fatal(err)
	}
	responded := map[string]int{}
	for _, target := range dirs {
		c := newGoldenCase(t, filepath.Dir(target))
		c.b.uid = os.Getuid()
		spec, err := os.ReadFile(filepath.Join(c.dir, "spec.yaml"))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
		for _, found := range secretFile.FindAllSubmatch(spec, -1) {
			name := c.b.write("case/root"+string(found[1]), "hunter2\n")
			if err := os.Chmod(name, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, line := range commands {
			code, out, errs := c.run(line)
			if strings.Contains(out+errs, "hunter2") {
				t.Errorf("%s: keel %s shows a secret:\n%s\n%s", target, line, out, errs)
			}
			if code == report.ExitUsage {
				t.Fatalf("keel %s: %s", line, errs)
			}
			if code != report.ExitUnreadable && code != report.ExitInvalid && out != "" {
				responded[line]++
			}
		}
	}
	for _, line := range commands {
		if responded[line] < 40 {
			t.Errorf("keel %s responded %d times: little was tested", line, responded[line])
		}
	}
}

// TestDiff_goldenSecretsAreNowhere: no golden contains a secret of its spec.
func TestDiff_goldenSecretsAreNowhere(t *testing.T) {
	goldens, err := filepath.Glob(diffCases + "/*/*.*")
	if err != nil {
		t.Fatal(err)
	}
	spelled := 0
	for _, name := range goldens {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(data), "hunter2") {
			spelled++
			if filepath.Base(name) != "spec.yaml" {
				t.Errorf("%s holds a secret", name)
			}
		}
	}
	if spelled == 0 {
		t.Error("no spec spells a secret: nothing was tested")
	}
}
