package packages

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
)

// countingRunner counts the commands of a machine. Commands that begin with fail return an
// error.
type countingRunner struct {
	command.Runner
	commands []string
	fail     string
	err      error
}

func (r *countingRunner) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	r.commands = append(r.commands, strings.TrimSpace(strings.Join(c.Argv, " ")))
	if r.fail != "" && strings.HasPrefix(strings.Join(c.Argv, " "), r.fail) {
		return nil, r.err
	}
	return r.Runner.Run(ctx, c)
}

// killed is a machine on which Keel is killed after some changes.
type killed struct {
	command.Runner
	left int
}

func (k *killed) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if !c.Query {
		if k.left--; k.left < 0 {
			return nil, errors.New("killed")
		}
	}
	return k.Runner.Run(ctx, c)
}

// fakeHost is a machine with some packages. Its lists were never refreshed.
func fakeHost(t *testing.T, installed string) (root string, run *countingRunner) {
	t.Helper()
	root = t.TempDir()
	machine := newFakeMachine(root)
	put(t, root, map[string]string{"/etc/os-release": "ID=fakeos\n"})
	if err := machine.write(parseFake(installed)); err != nil {
		t.Fatal(err)
	}
	return root, &countingRunner{Runner: machine}
}

// All packages of a pass share one listing, whatever their parameters are.
func TestObserve_processesDoNotGrowWithPackages(t *testing.T) {
	root, run := fakeHost(t, "keel-tool 1-1\n")
	put(t, root, map[string]string{listsFile: refreshedNow()})
	machine := contract.Machine(t, root, run)
	for i := range 50 {
		params := map[string]string{"name": fmt.Sprintf("package%d", i), "ensure": []string{"present", "absent", "latest"}[i%3], "hold": "false"}
		drift.Check(t.Context(), machine.Target(handler.Spec{ID: params["name"], Handler: withFake(), Params: params}))
	}
	if len(run.commands) != 2 {
		t.Errorf("%d commands for 50 packages: %q", len(run.commands), run.commands)
	}
}

func TestHandler_findsTheManager(t *testing.T) {
	for _, tt := range []struct{ name, release, manager, wantErr string }{
		{"by the exact ID", "ID=fakeos\n", "", ""},
		{"by its name, on any system", "ID=void\n", "fake", ""},
		{"never by what a system is like", "ID=mint\nID_LIKE=\"debian fakeos\"\n", "", `unknown ID in os-release "mint": use debian, fakeos, raspbian or ubuntu; or name the package manager with the parameter manager`},
		{"an ID that cannot be read", "ID='fakeos\n", "", "line 1 of /etc/os-release: the closing quote is missing"},
		{"a system without one", "ID=flatcar\n", "", `this host has no package manager that Keel knows, and its ID in os-release is "flatcar"`},
		{"no os-release", "", "", "neither /etc/os-release nor /usr/lib/os-release exists"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir()
			if tt.release != "" {
				put(t, root, map[string]string{"/etc/os-release": tt.release})
			}
			if strings.Contains(tt.release, "mint") {
				put(t, root, map[string]string{"/usr/bin/apt-get": ""})
			}
			h := with(map[string]Manager{"fake": {Systems: []string{"fakeos"}, Tool: fake{}}, "apt": Apt()})
			params := map[string]string{"name": "keel-tool"}
			if tt.manager != "" {
				params["manager"] = tt.manager
			}
			_, err := h.Ensure(t.Context(), contract.Call(t, root, newFakeMachine(root), params))
			if fmt.Sprint(err) == "<nil>" != (tt.wantErr == "") || !strings.Contains(fmt.Sprint(err), tt.wantErr) {
				t.Errorf("got %v, want %s", err, tt.wantErr)
			}
		})
	}
}

// The os-release of a root does not guarantee that it has a package manager.
func TestHandler_namesTheMissingCommand(t *testing.T) {
	run := responses{
		"dpkg-query": func([]string) (string, error) { return "", fmt.Errorf("run dpkg-query: %w", fs.ErrNotExist) },
		"sh":         func([]string) (string, error) { return "sh: rpm: not found", &command.ExitError{Code: 127} },
	}
	for system, name := range map[string]string{"debian": "dpkg-query", "fedora": "rpm", "sles": "rpm"} {
		root := t.TempDir()
		put(t, root, map[string]string{"/etc/os-release": "ID=" + system + "\n"})
		want := "this machine has no command " + name + ": install it"
		if _, _, err := with(managers()).Observe(t.Context(), contract.Call(t, root, run, map[string]string{"name": "keel-tool"}).Request); err == nil || err.Error() != want {
			t.Errorf("%s: got %v, want %s", system, err, want)
		}
	}
}

// The lists are refreshed once an hour. If that fails, no package is changed.
func TestEnsure_refreshesForTheLatest(t *testing.T) {
	root, run := fakeHost(t, "keel-tool 1-1\n")
	h, now := withFake(), time.Now().Truncate(time.Second)
	h.now = func() time.Time { return now }
	ensure := func(wantChanged bool, wantErr string) (refreshed int) {
		t.Helper()
		run.commands = nil
		params := map[string]string{"name": "keel-tool", "ensure": "latest"}
		r := drift.Ensure(t.Context(), contract.Machine(t, root, run).Target(handler.Spec{ID: "x", Handler: h, Params: params}), drift.Options{})
		if r.Changed != wantChanged || (r.Err == nil) != (wantErr == "") || !strings.Contains(fmt.Sprint(r.Err), wantErr) {
			t.Errorf("changed %t, error %v; want %t, %q", r.Changed, r.Err, wantChanged, wantErr)
		}
		return strings.Count(strings.Join(run.commands, "\n"), "fake refresh")
	}
	run.fail, run.err = "fake refresh", errors.New("no route to the mirror")
	if n := ensure(false, "refresh the package index: no route to the mirror"); n != 1 {
		t.Errorf("%d refreshes", n)
	}
	now = now.Add(30 * time.Second)
	if n := ensure(false, "no route to the mirror (30s ago; retry after 1m0s)"); n != 0 {
		t.Errorf("%d refreshes although one has just failed", n)
	}
	now, run.fail = now.Add(time.Minute), ""
	if n := ensure(true, ""); n != 1 {
		t.Errorf("%d refreshes", n)
	}
	now = now.Add(59 * time.Minute)
	if n := ensure(false, ""); n != 0 {
		t.Errorf("%d refreshes of lists that are fresh", n)
	}
	now = now.Add(2 * time.Minute)
	if n := ensure(false, ""); n != 1 { // the refreshed lists have nothing newer
		t.Errorf("%d refreshes of lists that are old", n)
	}
}

// hangs is a mirror that accepts connections and never responds.
type hangs struct{ command.Runner }

func (h hangs) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if c.Argv[1] != "refresh" {
		return h.Runner.Run(ctx, c)
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	<-ctx.Done()
	return nil, fmt.Errorf("run %s: %w", c, ctx.Err())
}

// All NodeConfigs wait while lists are refreshed, so a slow failure is seldom repeated.
func TestEnsure_mirrorThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root, run := fakeHost(t, "keel-tool 1-1\n")
		call := contract.Call(t, root, hangs{run}, map[string]string{"name": "keel-tool", "ensure": "latest"})
		start, refreshing := time.Now(), time.Duration(0)
		for time.Since(start) < 24*time.Hour {
			before := time.Now()
			changed, err := withFake().Ensure(t.Context(), call)
			if err == nil || changed {
				t.Fatalf("changed %t, error %v", changed, err)
			}
			refreshing += time.Since(before)
			<-time.After(time.Minute)
		}
		if refreshing > 24*time.Hour/10 {
			t.Errorf("in one day, %s were spent on a mirror that does not respond", refreshing)
		}
	})
}

func TestEnsure_waitsForAUnitThatRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root, run := fakeHost(t, "")
		run.fail, run.err = "fake install", fmt.Errorf("run fake: %w", &command.RunningError{Unit: "keel-packages.service"})
		start := time.Now()
		changed, err := withFake().Ensure(t.Context(), contract.Call(t, root, run, map[string]string{"name": "keel-tool", "lockTimeout": "7m"}))
		wait := (*drift.Wait)(nil)
		if !errors.As(err, &wait) || wait.GiveUp != 7*time.Minute || !strings.Contains(wait.Reason, "keel-packages.service") || changed {
			t.Errorf("got %v, changed %t, want a wait for the unit", err, changed)
		}
		if took := time.Since(start); took != lockRetryTimeout {
			t.Errorf("it was tried for %s", took)
		}
	})
}

// After a kill at any point, the next run restores the declared hold.
func TestEnsure_killedAtEveryChange(t *testing.T) {
	for _, hold := range []string{"true", "false"} {
		for changes := range 4 {
			root, run := fakeHost(t, "keel-tool 2-1 held\n")
			params := map[string]string{"name": "keel-tool", "version": "1-1", "hold": hold}
			_, _ = withFake().Ensure(t.Context(), contract.Call(t, root, &killed{run, changes}, params))
			_, err := withFake().Ensure(t.Context(), contract.Call(t, root, run, params))
			want := "keel-tool 1-1" + map[string]string{"true": " held"}[hold]
			if got, _ := os.ReadFile(filepath.Join(root, fakeDatabase)); err != nil || strings.TrimSpace(string(got)) != want {
				t.Errorf("killed after %d changes: error %v, and %q is installed, want %q", changes, err, got, want)
			}
		}
	}
}

// A package manager's exit code does not guarantee the result.
func TestEnsure_verifiesTheResult(t *testing.T) {
	for command, params := range map[string]map[string]string{
		"install": {"name": "keel-tool", "version": "1-1"},
		"remove":  {"name": "keel-tool", "ensure": "absent"},
		"hold":    {"name": "keel-tool", "hold": "true"},
	} {
		root, run := fakeHost(t, "keel-tool 2-1\n")
		run.fail = "fake " + command // which then does nothing, without an error
		changed, err := withFake().Ensure(t.Context(), contract.Call(t, root, run, params))
		if changed || err == nil || !strings.HasPrefix(err.Error(), command+" package keel-tool: the package manager reports no error, but ") {
			t.Errorf("%s has no effect: changed %t, error %v", command, changed, err)
		}
	}
}

// A package that was released for a change is held again if the change fails.
func TestEnsure_holdsAgainAfterAnError(t *testing.T) {
	root, run := fakeHost(t, "keel-tool 2-1 held\n")
	run.fail, run.err = "fake install", errors.New("no route to the mirror")
	params := map[string]string{"name": "keel-tool", "version": "1-1", "hold": "true"}
	changed, err := withFake().Ensure(t.Context(), contract.Call(t, root, run, params))
	if err == nil || changed || run.commands[len(run.commands)-2] != "fake hold keel-tool" {
		t.Errorf("changed %t, error %v after %q", changed, err, run.commands)
	}
}

func TestHandler_refusesSecrets(t *testing.T) {
	root, run := fakeHost(t, "")
	c := contract.Call(t, root, run, map[string]string{"name": "keel-tool", "version": "s3cret"})
	c.Sensitive = true
	if _, err := withFake().Ensure(t.Context(), c); err == nil || strings.Contains(err.Error(), "s3cret") || len(run.commands) > 0 {
		t.Errorf("got %v after %q: versions show in the list of processes", err, run.commands)
	}
}

func TestWant_accepts(t *testing.T) {
	for _, tt := range []struct {
		want, version string
		ok            bool
	}{
		{"", "1:2.3-4", true},
		{"2.3-4", "2.3-4", true},
		{"2.3", "2.3-4", false},
		{"2.3-4", "1:2.3-4", true},
		{"1:2.3-4", "2.3-4", false},
		{"2:2.3-4", "1:2.3-4", false},
		{"2.*", "1:2.3-4", true},
		{"2.*-4", "2.3-4", true},
		{"2.*", "12.3-4", false},
		{"*", "2.3-4", true},
		{"2.3+b", "2.3+b", true},
		{"2.3", "2x3", false},
	} {
		if got := (pin{version: tt.want}).accepts(tt.version); got != tt.ok {
			t.Errorf("%q accepts %q: %t", tt.want, tt.version, got)
		}
	}
}

func TestHandler_plansNameBothVersions(t *testing.T) {
	root, run := fakeHost(t, "keel-tool 2-1\n")
	for params, want := range map[string]string{"version 1-1": "ensure package keel-tool (version from 2-1 to 1-1): " + onlyWithApt, "ensure absent": "remove package keel-tool (version)"} {
		key, value, _ := strings.Cut(params, " ")
		spec := handler.Spec{ID: "x", Handler: withFake(), Params: map[string]string{"name": "keel-tool", key: value}}
		r := drift.Ensure(t.Context(), contract.Machine(t, root, run).Target(spec), drift.Options{DryRun: true})
		if r.Err != nil || len(r.Steps) != 1 || r.Steps[0].Step.Text != want {
			t.Errorf("got %+v, want %s", r.Steps, want)
		}
	}
}
