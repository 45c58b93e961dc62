package linux

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/tlspu/keel/backends/jail/driver/linux/apparmor"
	"github.com/tlspu/keel/core/command"
)

// The supported OCI runtimes. Both take the same arguments, and comments that mention runc also apply to crun.
const (
	runc = "runc"
	crun = "crun"
)

// A runtimeFinder chooses the OCI runtime. It is safe for concurrent use.
type runtimeFinder struct {
	checked sync.Map // the modification time of each program that passed checkAge, by path
}

// find returns the name of the first installed runtime. It tries the preferred runtimes, then runc, then crun. It fails
// if the runtime that it finds is too old.
func (f *runtimeFinder) find(ctx context.Context, preferred ...string) (string, error) {
	for _, name := range append(preferred, runc, crun) {
		if path, err := findProgram(name, name); err == nil {
			return name, f.checkAge(ctx, path)
		}
	}

	return "", errors.New("no container runtime is installed: install the package runc or crun")
}

// checkAge returns an error if a runtime is too old. It searches the runtime's help text for run --keep, which is the
// newest option that the driver uses.
func (f *runtimeFinder) checkAge(ctx context.Context, path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}

	modified := info.ModTime().UnixNano()
	if known, _ := f.checked.Load(path); known == modified {
		return nil
	}

	help, err := command.Exec{}.Run(ctx, command.Cmd{Argv: []string{path, "run", "--help"}, Query: true})
	if err != nil {
		return err
	}

	if !bytes.Contains(help, []byte("--keep")) {
		return fmt.Errorf("%s is too old, because it lacks run --keep: upgrade it, or install runc 1.1 or later", path)
	}

	f.checked.Store(path, modified)

	return nil
}

func isInstalled(program string) bool {
	_, err := findProgram(program, program)
	return err == nil
}

// runtimeDir returns the state directory of a jail's runtime.
func (j jails) runtimeDir(name string, b bundle) string { return j.dir(name) + "/" + b.Runtime }

// runtimeArgv returns the command line that runs a jail's runtime with args.
func (j jails) runtimeArgv(name string, b bundle, args ...string) []string {
	argv := []string{b.Runtime, "--root", j.runtimeDir(name, b)}

	// Older versions of runc require the ID mappings even when they join an existing user namespace. Newer versions
	// warn about those mappings, so discard the log to keep the warning out of the jail's output. Errors still appear
	// in the output.
	if b.Runtime == runc && b.IDs != 0 {
		argv = append(argv, "--log", os.DevNull)
	}

	// AppArmor 4 has a profile for crun. With no_new_privs, the jail's profile would be stacked on crun's profile, and
	// the jail's processes could not signal each other. So run crun unconfined.
	if b.Runtime == crun && b.Sandbox.NoNewPrivileges && isInstalled("aa-exec") {
		if applies, _, _ := apparmor.Applies(); applies { // the same error prevents the start elsewhere
			argv = append([]string{"aa-exec", "--profile", "unconfined", "--"}, argv...)
		}
	}

	return append(argv, args...)
}

// deleteContainer tells a jail's runtime to kill and delete a container. If the runtime has been uninstalled, it only
// removes the runtime's state, and the caller must kill the processes.
func (j jails) deleteContainer(ctx context.Context, name, container string, b bundle) error {
	if !isInstalled(b.Runtime) {
		return os.RemoveAll(j.runtimeDir(name, b) + "/" + container)
	}

	_, err := j.run.Run(ctx, command.Cmd{Argv: j.runtimeArgv(name, b, "delete", "--force", container)})

	return err
}
