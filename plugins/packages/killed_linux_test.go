package packages

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
)

// stops is a package script that waits if /run/stop exists, until the test writes to
// /run/go.
const stops = `'if [ -e /run/stop ]; then echo >/run/inside; read go </run/go; fi'`

// During a transaction others wait. If it is killed, the next run completes it. A lost
// package database is an error and not an empty list.
func TestManagers_lockedKilledAndBroken(t *testing.T) {
	for _, r := range inARoot() {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			root, run := r.boot(t)
			if err := syscall.Mount("proc", filepath.Join(root, "proc"), "proc", 0, ""); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := syscall.Unmount(filepath.Join(root, "proc"), syscall.MNT_DETACH); err != nil {
					t.Error(err)
				}
			})
			shell(t, run, r.packages, published+"before="+stops+" publish keel-before 1\nbefore="+stops+" publish keel-before 2\n"+
				"after="+stops+" publish keel-after 1\nafter="+stops+" publish keel-after 2\nepoch=1 publish keel-epoch 1\nmkfifo /run/inside /run/go\n"+synced)
			h := installed{T: t, root: root, run: run, packages: r.packages}
			ensure := func(name, version string) drift.Result {
				one := h // two run at the same time
				return one.ensure("name=" + name + " version=" + version)
			}
			well := func(name, version string) {
				t.Helper()
				h.want(ensure(name, version), true, "")
				h.want(ensure(name, version), false, "")
			}
			// during runs f in the middle of a transaction.
			during := func(name string, f func()) {
				t.Helper()
				put(t, root, map[string]string{"/run/stop": ""})
				done := make(chan drift.Result, 1)
				go func() { done <- ensure(name, "2-1") }()
				shell(t, run, r.packages, "read inside </run/inside")
				f()
				if err := os.Remove(filepath.Join(root, "run/stop")); err != nil {
					t.Error(err)
				}
				if r := <-done; r.Err == nil {
					return
				}

				if r.packages == "rpm" {
					t.Log("after the kill: " + h.sh("rpm -q "+name))
				}

				well(name, "2-1")
			}

			well("keel-before", "1-1")
			during("keel-before", func() {
				// /proc/locks can lack a line while other programs lock files: then only
				// dpkg, which apt-get runs, is known.
				wait, program := (*drift.Wait)(nil), map[string]string{"apt": "apt-get|dpkg"}[r.name]
				program = `\((` + cmp.Or(program, r.name) + `)\)`
				if r := ensure("keel-tool", "2-1"); !errors.As(r.Err, &wait) || !regexp.MustCompile(program).MatchString(wait.Reason) || r.Changed {
					t.Errorf("changed %t, error %v, want a wait for %s", r.Changed, r.Err, program)
				}
				shell(t, run, r.packages, "echo go >/run/go")
			})
			well("keel-tool", "2-1")
			for _, name := range []string{"keel-before", "keel-after"} {
				well(name, "1-1")
				during(name, func() { killIn(t, root) })
			}

			well("keel-epoch", "1-1") // its version is 1:1-1
			database := filepath.Join(root, r.database)
			whole, err := os.ReadFile(database)
			if err != nil {
				t.Fatal(err)
			}
			for name, text := range map[string]string{"garbage": strings.Repeat("garbage\n", 9999), "nothing": ""} {
				if err := os.WriteFile(database, []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
				if r := ensure("keel-user", "1-1"); r.Err == nil || r.Changed {
					t.Errorf("with %s for a database: changed %t, error %v", name, r.Changed, r.Err)
				} else {
					t.Log(r.Err)
				}
			}
			if err := os.WriteFile(database, whole, 0o644); err != nil {
				t.Fatal(err)
			}
			well("keel-user", "1-1")
		})
	}
}

// killIn kills all processes in a root.
func killIn(t *testing.T, root string) {
	t.Helper()
	processes, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		t.Fatal(err)
	}

	// One command kills them all. A package manager that outlived its script could still finish the transaction.
	kill := command.Cmd{Argv: []string{"kill", "-KILL"}}

	for _, process := range processes {
		if at, err := os.Readlink(process + "/root"); err == nil && at == root {
			kill.Argv = append(kill.Argv, filepath.Base(process))
		}
	}

	_, _ = command.Exec{}.Run(context.WithoutCancel(t.Context()), kill) // some may have exited already
}
