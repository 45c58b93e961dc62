package linux

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/backends/jail/driver/linux/apparmor"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/core/command"
)

// The supported OCI runtimes. Both take the same arguments, and comments that mention runc also apply to crun.
const (
	runc = "runc"
	crun = "crun"
)

// A runtimeFinder remembers what is known about the installed runtimes. It is safe for concurrent use.
type runtimeFinder struct {
	checked sync.Map // the modification time of each program that passed checkAge, by path

	testing    task.Locks
	crunTested time.Time // the modification time of the crun that a test jail has tried; guarded by testing
	crunWorks  bool
}

var errNoRuntime = errors.New("no container runtime is installed: install the package runc or crun")

// installedRuntimes returns the names of the installed runtimes, the faster one first.
func installedRuntimes() []string {
	return slices.DeleteFunc([]string{crun, runc}, func(name string) bool { return !isInstalled(name) })
}

// chooseRuntime returns the runtime for a jail. A jail keeps its own for as long as that is installed, because neither
// runtime sees the containers of the other. chooseRuntime fails if the chosen one is too old.
func (s *system) chooseRuntime(ctx context.Context, own string) (string, error) {
	installed := installedRuntimes()
	chosen := runc

	switch {
	case len(installed) == 0:
		return "", errNoRuntime
	case slices.Contains(installed, own):
		chosen = own
	case len(installed) == 1:
		chosen = installed[0]
	case s.crunPasses(ctx):
		chosen = crun
	}

	return chosen, s.runtimes.checkAge(ctx, chosen)
}

// crunPasses reports whether crun can run the test jail of the preflight. Its version does not tell: that of Debian 12
// only fails on a host with hybrid cgroups. The answer is kept until the program changes.
func (s *system) crunPasses(ctx context.Context) (passes bool) {
	_, modified, err := statRuntime(crun)
	if err != nil || s.TestCommand == nil {
		return false
	}

	f := &s.runtimes

	// If the test cannot run, this jail gets runc, and the next one tries again.
	_ = f.testing.With(ctx, crun, func() error {
		if !f.crunTested.Equal(modified) {
			problem, err := s.checkTestJail(ctx, filepath.Dir(s.DataDir), crun)
			if err != nil || ctx.Err() != nil {
				return err
			}

			f.crunTested = modified
			f.crunWorks = problem == ""
		}

		passes = f.crunWorks

		return nil
	})

	return passes
}

func statRuntime(name string) (path string, modified time.Time, err error) {
	path, err = findProgram(name, name)
	if err != nil {
		return "", modified, err
	}

	info, err := os.Stat(path)
	if err != nil {
		return "", modified, err
	}

	return path, info.ModTime(), nil
}

// checkRuntimes returns no problem if one of the installed runtimes passes a check, and otherwise that of the last one.
func checkRuntimes(check func(runtime string) (problem string, err error)) (problem string, err error) {
	problem = errNoRuntime.Error()

	for _, runtime := range installedRuntimes() {
		problem, err = check(runtime)
		if problem == "" {
			break
		}
	}

	return problem, err
}

// checkAge returns an error if a runtime is too old. It searches the runtime's help text for run --keep, which is the
// newest option that the driver uses.
func (f *runtimeFinder) checkAge(ctx context.Context, name string) error {
	path, modified, err := statRuntime(name)
	if err != nil {
		return err
	}

	if known, _ := f.checked.Load(path); known == modified.UnixNano() {
		return nil
	}

	help, err := command.Exec{}.Run(ctx, command.Cmd{Argv: []string{path, "run", "--help"}, Query: true})
	if err != nil {
		return err
	}

	if !bytes.Contains(help, []byte("--keep")) {
		return fmt.Errorf("%s is too old, because it lacks run --keep: upgrade it, or install runc 1.1 or later", path)
	}

	f.checked.Store(path, modified.UnixNano())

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
