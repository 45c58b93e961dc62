package packages

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
)

// apkMachine is a fakeMachine with the output of apk, according to its documentation
// and source. It has not been compared with a real apk.
type apkMachine struct{ *fakeMachine }

func (m apkMachine) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	args := slices.DeleteFunc(slices.Clone(c.Argv[1:]), func(arg string) bool { return arg == "--simulate" || arg == "--upgrade" })
	simulate := len(args) < len(c.Argv)-1
	query := func(verb, name, version string) (string, error) {
		out, err := m.fakeMachine.Run(ctx, command.Cmd{Argv: []string{"fake", verb, name, version}, Query: slices.Contains([]string{"list", "newer", "offer"}, verb)})
		return string(out), err
	}
	listed, err := query("list", "", "")
	if err != nil {
		return nil, err
	}
	installed := parseFake(listed)
	name, fixed, _ := strings.Cut(args[len(args)-1], "=")
	offered, _ := query("offer", name, "")
	versions := strings.Fields(offered)
	out := ""
	switch args[0] {
	case "info":
		for _, name := range slices.Sorted(maps.Keys(installed)) {
			out += name + "-" + installed[name] + "\n"
		}
	case "version":
		newer, err := query("newer", "", "")
		out = "Installed:                                Available:\n"
		for name, version := range parseFake(newer) {
			out += fmt.Sprintf("%-39s < %s \n", name+"-"+installed[name], version)
		}
		return []byte(out), err
	case "update":
		_, err := query("refresh", "", "")
		return []byte("OK: 4 distinct packages available\n"), err
	case "policy":
		if len(versions) > 0 && versions[0] != "virtual" {
			out = name + " policy:\n"
			for _, version := range versions {
				out += "  " + version + ":\n"
				if installed[name] == version {
					out += "    lib/apk/db/installed\n"
				}
				out += "    /srv/repo\n"
			}
		}
	case "del":
		if name == "keel-tool" && installed["keel-user"] != "" {
			return []byte("World updated, but the following packages are not removed due to:\n  keel-tool: keel-user\n\nOK: 8 MiB in 16 packages\n"), nil
		}
		if !simulate {
			_, err = query("remove", name, "")
			m.world(name, "")
		}
		return []byte("(1/1) Purging " + name + "\n"), err
	case "add":
		why := ""
		switch {
		case len(versions) == 0:
			why = name + " (no such package):\n    required by: world[" + name + "]"
		case versions[0] == "virtual":
			why = name + " (virtual):\n    note: please select one of the 'provided by'\n          packages explicitly\n    provided by: keel-tool\n    required by: world[" + name + "]"
		case name == "keel-rival" && installed["keel-tool"] != "":
			why = "keel-rival-1-r1:\n    conflicts: keel-tool-" + installed["keel-tool"] + "\n    satisfies: world[keel-rival]"
		}
		if why != "" {
			return nil, &command.ExitError{Cmd: c, Code: 1, Stderr: "ERROR: unable to select packages:\n  " + why + "\n"}
		}
		version := fixed
		if version == "" && !simulate {
			version = installed[name] // not upgraded without a request
		}
		if version == "" {
			version = versions[0]
		}
		if version != installed[name] {
			out = fmt.Sprintf("(1/1) Installing %s (%s)\n", name, version)
		}
		if !simulate {
			_, err = query("install", name, version)
			m.world(name, args[len(args)-1])
		}
		return []byte(out + "OK: 8 MiB in 17 packages\n"), err
	}
	return []byte(out), nil
}

// world adds a package to the world file, or removes it.
func (m apkMachine) world(name, word string) {
	file := filepath.Join(m.root, "etc/apk/world")
	text, _ := os.ReadFile(file)
	words := slices.DeleteFunc(strings.Fields(string(text)), func(w string) bool { return w == name || strings.HasPrefix(w, name+"=") })
	_ = os.WriteFile(file, []byte(strings.Join(append(words, word), "\n")), 0o644)
}

func newApkMachine(t *testing.T) apkMachine {
	t.Helper()
	m := apkMachine{newFakeMachine(t.TempDir())}
	for name, versions := range m.offer {
		for i, version := range versions {
			m.offer[name][i] = strings.Replace(version, "-1", "-r1", 1)
		}
	}
	m.lists = maps.Clone(m.offer)
	put(t, m.root, map[string]string{"/etc/os-release": "ID=alpine\n", "/etc/apk/world": "apk-tools\n"})
	if err := m.write(map[string]string{"apk-tools": "2.14.9-r0"}); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestApk_contract(t *testing.T) {
	m := newApkMachine(t)
	contract.PackageManager(t, contract.Packages{
		Handler: with(managers()), Root: m.root, Run: m, Version: func(v string) string { return v + "-r1" }, Publish: m.publish,
	})
}

// A package that is installed only as a dependency would be removed with the package
// that needs it.
func TestApk_marksADependencyAsRequested(t *testing.T) {
	m := newApkMachine(t)
	if err := m.write(map[string]string{"apk-tools": "2.14.9-r0", "keel-user": "1-r1", "keel-tool": "1-r1"}); err != nil {
		t.Fatal(err)
	}
	c := contract.Call(t, m.root, m, map[string]string{"name": "keel-tool"})
	_, observed, err := with(managers()).Observe(t.Context(), c.Request)
	if err != nil || observed[0].Value != "1-r1 (only as a dependency)" {
		t.Errorf("observed %v, %v", observed, err)
	}
	changed, err := with(managers()).Ensure(t.Context(), c)
	world, _ := os.ReadFile(filepath.Join(m.root, "etc/apk/world"))
	if err != nil || !changed || string(world) != "apk-tools\nkeel-tool" {
		t.Errorf("changed %t, error %v, and the world is %q", changed, err, world)
	}
}

// A version that a killed run has pinned would look held, and never be upgraded.
func TestApk_killedRunHoldsNothing(t *testing.T) {
	m := newApkMachine(t)
	_, _ = with(managers()).Ensure(t.Context(), contract.Call(t, m.root, &killed{Runner: m, left: 1}, map[string]string{"name": "keel-tool"}))
	if world, err := os.ReadFile(filepath.Join(m.root, "etc/apk/world")); string(world) != "apk-tools\nkeel-tool" {
		t.Errorf("the world is %q, %v", world, err)
	}
}

// apk can only pin a version and then unpin it. The next run completes that.
func TestApk_killedBetweenTwoCommands(t *testing.T) {
	for hold, want := range map[string]string{"": "keel-tool", "false": "keel-tool", "true": "keel-tool=1-r1"} {
		m := newApkMachine(t)
		params := map[string]string{"name": "keel-tool"}
		if _, err := with(managers()).Ensure(t.Context(), contract.Call(t, m.root, m, params)); err != nil {
			t.Fatal(err)
		}
		if params["version"] = "1-r1"; hold != "" {
			params["hold"] = hold
		}
		if _, err := with(managers()).Ensure(t.Context(), contract.Call(t, m.root, &killed{Runner: m, left: 1}, params)); err == nil {
			t.Fatal("the run was not killed")
		}
		changed, err := with(managers()).Ensure(t.Context(), contract.Call(t, m.root, m, params))
		if world, _ := os.ReadFile(filepath.Join(m.root, "etc/apk/world")); !changed || err != nil || string(world) != "apk-tools\n"+want {
			t.Errorf("hold %q: changed %t, error %v, and the world is %q, want %s", hold, changed, err, world, want)
		}
		// A version that an administrator pins later is held.
		m.world("keel-tool", "keel-tool=1-r1")
		params = map[string]string{"name": "keel-tool", "ensure": "absent"}
		if _, err := with(managers()).Ensure(t.Context(), contract.Call(t, m.root, m, params)); err == nil || !strings.Contains(err.Error(), "is held at 1-r1") {
			t.Errorf("hold %q: got %v, want an error that it is held", hold, err)
		}
	}
}

// The name of such a package has no release: apk add --virtual .build-deps gcc.
func TestApk_virtualPackage(t *testing.T) {
	m := newApkMachine(t)
	if err := m.write(map[string]string{"apk-tools": "2.14.9-r0", ".build-deps": "20261217.082500"}); err != nil {
		t.Fatal(err)
	}
	if changed, err := with(managers()).Ensure(t.Context(), contract.Call(t, m.root, m, map[string]string{"name": "keel-tool"})); !changed || err != nil {
		t.Errorf("changed %t, error %v", changed, err)
	}
}
