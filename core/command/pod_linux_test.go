package command_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/recorded"
)

// From a pod with hostPID, commands run on the pod's host.
func TestRunners_reachTheHostOfAPod(t *testing.T) {
	host := machine.Options{Name: "node1", Prepare: func(root string) error {
		return os.WriteFile(filepath.Join(root, "usr/local/bin/tool"), []byte("#!/bin/sh\necho the tool of $(cat /etc/hostname) says $1\nexit 7\n"), 0o755)
	}}
	machine.InPod(t, host, func(t *testing.T) {
		for _, mode := range []string{command.Auto, command.Nsenter, command.Chroot} {
			t.Run(mode, func(t *testing.T) { reachHost(t, mode, runnerAt(t, mode, "/host")) })
		}
		t.Run("without the host's root", func(t *testing.T) { reachHost(t, command.Nsenter, command.Host()) })
	})
}

// reachHost checks the Runner of one exec mode, in the pod.
func reachHost(t *testing.T, mode string, run command.Runner) {
	contract.Runner(t, func(*testing.T, []recorded.Exchange) command.Runner { return run })
	query := func(argv ...string) string {
		t.Helper()
		out, err := run.Run(t.Context(), command.Cmd{Argv: argv, Query: true})
		if err != nil {
			return string(out) + err.Error()
		}
		return string(out)
	}
	hosts := map[bool]string{true: "the host's", false: "the pod's"}
	read := func(ns string) string {
		t.Helper()
		switch strings.TrimSpace(query("readlink", "/proc/self/ns/"+ns)) {
		case namespace(t, "/proc/self", ns):
			return hosts[false]
		case namespace(t, "/proc/1", ns):
			return hosts[true]
		}
		return "neither's"
	}
	if got, want := query("tool", "a b"), "the tool of node1 says a b\nrun tool \"a b\": exit status 7"; got != want {
		t.Errorf("a command of the host: got %q, want %q", got, want)
	}
	if got := query("cat", "/proc/1/comm"); got != "systemd\n" {
		t.Errorf("PID 1 is %q", got)
	}
	for ns, own := range map[string]bool{"mnt": true, "net": true} {
		if got, want := read(ns), hosts[own && mode != command.Chroot]; got != want {
			t.Errorf("the %s namespace is %s, want %s", ns, got, want)
		}
	}
	t.Run("a unit", func(t *testing.T) {
		cgroup := command.Cmd{Argv: []string{"sh", "-c", "cat /proc/self/cgroup >/run/keel-test"}, Finish: true, Unit: "keel-test"}
		if _, err := run.Run(t.Context(), cgroup); err != nil {
			t.Fatal(err)
		}
		got, own := query("cat", "/run/keel-test"), mode != command.Chroot
		if strings.Contains(got, "keel-test.service") != own {
			t.Errorf("cgroup %q, want a unit of its own: %t", got, own)
		}
		if own {
			unitThatRuns(t, run)
		}
	})
}

// unitThatRuns checks that a command returns at once if its unit is running, and that
// the name is free as soon as the unit has exited.
func unitThatRuns(t *testing.T, run command.Runner) {
	unit := func(script string) error {
		_, err := run.Run(t.Context(), command.Cmd{Argv: []string{"sh", "-c", script}, Finish: true, Unit: "keel-test"})
		return err
	}
	first := make(chan error, 1)
	go func() { first <- unit("mkfifo /run/keel-go; read go </run/keel-go; rm /run/keel-go") }()
	release := command.Cmd{Argv: []string{"sh", "-c", "echo go >/run/keel-go"}}
	await := command.Cmd{Argv: []string{"sh", "-c", "while ! [ -p /run/keel-go ]; do sleep 0.1; done"}, Query: true}
	if _, err := run.Run(t.Context(), await); err != nil {
		t.Error(err)
	}
	if running := (*command.RunningError)(nil); !errors.As(unit("true"), &running) {
		t.Error("a command ran as a unit that runs already")
	}
	if _, err := run.Run(t.Context(), release); err != nil {
		t.Error(err)
	}
	if err := <-first; err != nil {
		t.Errorf("the unit that ran: %v", err)
	}
	for range 20 {
		if err := unit("true"); err != nil {
			t.Fatalf("one after the other: %v", err)
		}
		exit := new(command.ExitError)
		if err := unit("echo output; echo why >&2; exit 3"); !errors.As(err, &exit) || exit.Code != 3 || exit.Stderr != "output\nwhy\n" {
			t.Fatalf("a unit that fails: %v, %q", err, exit.Stderr)
		}
	}
}
