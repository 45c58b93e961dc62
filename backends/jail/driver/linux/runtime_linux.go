package linux

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/tlspu/keel/core/command"
)

// The OCI runtimes. They take the same arguments, and what comments say about runc holds for crun too.
const (
	runc = "runc"
	crun = "crun"
)

// A runtimeFinder chooses the OCI runtime. It is safe for concurrent use.
type runtimeFinder struct {
	checked sync.Map // the modification times of the programs that are recent enough, by path
}

// find returns the name of the first runtime that is installed: one of preferred, or else runc or crun. It fails if that
// runtime is too old.
func (f *runtimeFinder) find(ctx context.Context, preferred ...string) (string, error) {
	for _, name := range append(preferred, runc, crun) {
		if path, err := findProgram(name, name); err == nil {
			return name, f.checkAge(ctx, path)
		}
	}

	return "", errors.New("no container runtime is installed: install the package runc or crun")
}

// checkAge asks a runtime for the newest option that the driver uses.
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

// runtimeArgv returns a command line of a jail's runtime.
func (j jails) runtimeArgv(name string, b bundle, args ...string) []string {
	argv := []string{b.Runtime, "--root", j.runtimeDir(name, b)}

	// Older versions of runc need the mappings of a user namespace that they join. Newer ones would warn about those in
	// the jail's output. Errors still go there.
	if b.Runtime == runc && b.IDs != 0 {
		argv = append(argv, "--log", os.DevNull)
	}

	return append(argv, args...)
}

// deleteContainer makes a jail's runtime kill and forget a container. If the runtime was uninstalled, the processes
// are left to the caller.
func (j jails) deleteContainer(ctx context.Context, name, container string, b bundle) error {
	if !isInstalled(b.Runtime) {
		return os.RemoveAll(j.runtimeDir(name, b) + "/" + container)
	}

	_, err := j.run.Run(ctx, command.Cmd{Argv: j.runtimeArgv(name, b, "delete", "--force", container)})

	return err
}
