package command

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The exec modes: how commands reach the machine at a root.
const (
	Auto    = "auto"
	Direct  = "direct"
	Chroot  = "chroot"
	Nsenter = "nsenter"
)

// At returns the Runner for the machine at the given root. The mode is "auto", "direct", "chroot" or "nsenter". Auto
// selects direct for "/". It selects nsenter if PID 1 is visible and has the given root, and otherwise chroot.
//
// A command for one machine must never run on another. So direct works only for this process's own root, and nsenter
// only for the root of PID 1.
//
// At itself fails only for an unknown mode or an invalid root. If the mode does not work here, such as chroot for a
// user other than root, each command fails with an *EntryError. So a caller that runs no commands needs no working
// mode. The check is repeated for each command, because roots may be mounted and unmounted in between.
func At(root, mode string) (Runner, error) {
	return localPlatform().at(root, mode)
}

// Host returns the Runner for the machine of PID 1, whatever root this process has. In a pod with hostPID, that machine
// is the node. Commands run directly if this process is in the namespaces of PID 1. Otherwise they enter those
// namespaces, which requires root.
func Host() Runner {
	local := localPlatform()
	if isIn(local.pid1) {
		return Exec{}
	}

	return rootRunner{reach: local, root: local.pid1 + "/root", mode: Nsenter}
}

func localPlatform() platform {
	return platform{pid1: "/proc/1", namespaces: canEnter, isRoot: os.Geteuid() == 0}
}

// platform describes which exec modes the local system supports.
type platform struct {
	pid1       string // PID 1's directory in /proc
	namespaces bool   // supported by this system
	isRoot     bool
}

func (p platform) at(root, mode string) (Runner, error) {
	modes := []string{Auto, Direct, Chroot, Nsenter}
	if !slices.Contains(modes, mode) {
		return nil, fmt.Errorf("exec mode %q: want one of %s", mode, strings.Join(modes, ", "))
	}
	if root == "" {
		return nil, fmt.Errorf("exec mode %s: the root is empty: specify the machine's root directory, or /", mode)
	}

	path, err := filepath.Abs(root)
	if err != nil {
		return nil, fmt.Errorf("exec mode %s: root %s: %w", mode, root, err)
	}

	return rootRunner{reach: p, root: path, mode: mode}, nil
}

// A rootRunner runs commands in a root.
type rootRunner struct {
	reach platform
	root  string
	mode  string
}

func (r rootRunner) Run(ctx context.Context, c Cmd) ([]byte, error) {
	e, err := r.reach.exec(r.root, r.mode)
	if err != nil {
		return nil, fmt.Errorf("run %s: %w", c, err)
	}

	return e.Run(ctx, c)
}

// exec returns the Exec that runs commands in a root with the given mode. The root must be a clean absolute path. If
// the mode does not work there, the error is an *EntryError.
func (p platform) exec(root, mode string) (Exec, error) {
	refused := func(format string, args ...any) (Exec, error) {
		return Exec{}, &EntryError{Into: "root " + root, Reason: fmt.Sprintf(format, args...)}
	}

	shared, sharedErr := sameFile(root, filepath.Join(p.pid1, "root"))
	if mode == Auto {
		switch {
		case root == "/":
			mode = Direct
		case shared && p.namespaces:
			mode = Nsenter
		default:
			mode = Chroot
		}
	}

	switch {
	case mode == Direct:
		if same, err := sameFile(root, "/"); err != nil || !same {
			return refused(
				"exec mode direct runs commands on this machine, and %s is not its root: use exec mode chroot or auto",
				root)
		}

		return Exec{}, nil
	case mode == Nsenter && !p.namespaces:
		return refused("exec mode nsenter is not supported on this system: use exec mode chroot or direct")
	case mode == Nsenter && sharedErr != nil:
		return refused("exec mode nsenter cannot compare %s with the root of PID 1: %v: %s",
			root, sharedErr, privileges)
	case mode == Nsenter && !shared:
		return refused(
			"exec mode nsenter runs commands on the machine of PID 1, and %s is not its root: use exec mode chroot",
			root)
	case !p.isRoot:
		return refused("exec mode %s needs uid 0: run keel as root", mode)
	case mode == Nsenter:
		return Exec{process: p.pid1, booted: filepath.Join(p.pid1, "root", systemdDirectory)}, nil
	}

	return Exec{root: root}, nil
}

// sameFile reports whether two paths lead to the same device and inode. It follows symlinks.
func sameFile(a, b string) (bool, error) {
	one, err := os.Stat(a)
	if err != nil {
		return false, err
	}

	two, err := os.Stat(b)
	if err != nil {
		return false, err
	}

	return os.SameFile(one, two), nil
}
