package packages

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

// A Manager describes one package manager, such as apt: the systems that use it, its lock files and the Tool that
// runs it.
type Manager struct {
	Systems []string // IDs in os-release, each exactly
	// Signs that another program holds the lock: locked files, a lock file that exists only
	// while held, and the exit code of a command that could not get it.
	Locks      []string
	LockFile   string
	LockedCode int
	Tool
}

// A Tool runs the commands of a package manager and parses their output. The handler makes
// all decisions. A failed query is an error, never "not installed".
type Tool interface {
	// Installed lists all packages, and returns one of them. The queries are the same for
	// every name, unless that package is installed in several versions.
	Installed(ctx context.Context, req handler.Request, name string) (State, error)
	// Newer returns the newest version of each package for which the lists have a newer
	// one than is installed.
	Newer(ctx context.Context, req handler.Request) (map[string]string, error)
	// Offer returns what the lists contain for a name, without refreshing them.
	Offer(ctx context.Context, req handler.Request, name string) (Offer, error)
	// Owned returns those of the files that belong to a package, in one query.
	Owned(ctx context.Context, req handler.Request, files []string) ([]string, error)
	// Do makes one change.
	Do(ctx context.Context, c handler.Call, change Change) error
}

// A State describes one package and the overall condition of the package database.
type State struct {
	Package
	Present bool // it is installed, at least in part
	// Interrupted describes a run that was killed. It must be repaired before any change.
	Interrupted string
	// All is the listing of all packages. It differs if any of them changed.
	All string
}

// A Package is the state of a fully or partly installed package, such as its version and whether it is held.
type Package struct {
	Version string
	Also    []string // other versions that are there beside it, as of kernels
	Held    bool     // also one that is not there: it cannot be installed
	// Broken is why the package does not count as installed, such as "half-configured".
	Broken string
}

// maxConfig is the size limit of a package manager's own files.
const maxConfig = 64 << 20

const (
	// dependency marks a package that is removed when no other needs it.
	dependency = "only as a dependency"
	// halfInstalled marks a package that must be installed again.
	halfInstalled = "half-installed"
)

func (p Package) String() string {
	if p.Broken == "" {
		return p.Version
	}
	return p.Version + " (" + p.Broken + ")"
}

// An Offer lists the versions of a package that the repositories provide.
type Offer struct {
	Candidate string   // the version that the machine's preferences choose; empty: none
	Versions  []string // all, newest first
	Providers []string // packages that a virtual name or a group stands for
}

// A Change is one transaction for a package manager, such as installing a list of packages.
type Change struct {
	Action
	Items []Item // empty for Refresh and Repair
	Keep  []Item // for Install: pinned packages that are already in place
}

// An Item is one package of a Change.
type Item struct {
	Name    string
	Version string  // for Install
	Current Package // what is there
}

// names appends the names of the packages to argv.
func (c Change) names(argv ...string) []string {
	for _, item := range c.Items {
		argv = append(argv, item.Name)
	}
	return argv
}

// specs appends the packages to argv, each as name, separator and version.
func (c Change) specs(separator string, argv ...string) []string {
	for _, item := range c.Items {
		argv = append(argv, item.Name+separator+item.Version)
	}
	return argv
}

// reinstalls reports whether one of the packages must be unpacked again.
func (c Change) reinstalls() bool {
	return slices.ContainsFunc(c.Items, func(i Item) bool { return i.Current.Broken == halfInstalled })
}

// Action is the operation of a Change, such as Install, Remove or Hold.
type Action string

// The actions.
const (
	Refresh Action = "refresh"
	Repair  Action = "repair" // complete the run that State.Interrupted describes
	Install Action = "install"
	Remove  Action = "remove" // fails if other packages depend on it
	Hold    Action = "hold"
	Unhold  Action = "unhold"
)

// manager returns the package manager of a machine, by name or by the exact ID in os-release.
// ID_LIKE does not determine how packages are managed.
func (h Handler) manager(req handler.Request, name string) (Manager, error) {
	if name != "" {
		m, err := h.managers.Lookup(name)
		if err != nil {
			return m, fmt.Errorf("manager: %w", err)
		}

		return m, nil
	}

	release, err := req.Files.Release()
	if err != nil {
		return Manager{}, fmt.Errorf("find the package manager: %w", err)
	}

	id := release["ID"]
	if id.Err != nil {
		return Manager{}, fmt.Errorf("find the package manager: %w", id.Err)
	}

	var known []string
	for _, name := range h.managers.Names() {
		m, err := h.managers.Lookup(name)
		if err != nil {
			return m, err
		}
		if slices.Contains(m.Systems, id.Value) {
			return m, nil
		}

		known = append(known, m.Systems...)
	}

	if !hasAnyManager(req.Files) {
		return Manager{}, fmt.Errorf("%w that Keel knows, and its ID in os-release is %q: use the download handler, or skip this host with when",
			errNoManager, id.Value)
	}

	slices.Sort(known)
	return Manager{}, fmt.Errorf("find the package manager: %w", plugin.Unknown("ID in os-release", id.Value, known))
}

var errNoManager = errors.New("this host has no package manager")

// hasAnyManager reports whether a host may have the program of a package manager. Image-based systems such as
// Flatcar, Bottlerocket and Talos have none.
func hasAnyManager(files *host.View) bool {
	for _, dir := range []string{"/usr/bin/", "/usr/sbin/", "/bin/", "/sbin/"} {
		for _, program := range []string{"apk", "apt-get", "dnf", "pacman", "pkg", "tdnf", "yum", "zypper"} {
			if _, err := files.Stat(dir + program); !host.IsMissing(err) {
				return true
			}
		}
	}

	return false
}

// query runs one query.
func query(ctx context.Context, req handler.Request, argv ...string) (string, error) {
	out, err := req.Query.Run(ctx, command.Cmd{Argv: argv, Query: true})
	if errors.Is(err, fs.ErrNotExist) {
		err = missing(argv[0])
	}

	return string(out), err
}

func missing(name string) error {
	return fmt.Errorf("this machine has no command %s: install it", name)
}

// do runs one command that changes something.
func do(ctx context.Context, c handler.Call, argv ...string) error {
	_, err := c.Run.Run(ctx, command.Cmd{Argv: argv})
	return err
}

// conflictsWith returns the error for an installation that would remove other packages. A
// package that others need cannot be removed first, but replaced by hand with a command.
func conflictsWith(change Change, others []string, command ...string) error {
	return fmt.Errorf("package %s conflicts with %s, and Keel does not remove undeclared packages: declare that ensure: absent, list them all in names to change their versions together, or replace it by hand with `%s`",
		handler.Listed(change.names()), handler.Listed(others), strings.Join(command, " "))
}

// exited reports whether a command ran and exited with one of the codes.
func exited(err error, codes ...int) bool {
	exit, ok := errors.AsType[*command.ExitError](err)
	return ok && slices.Contains(codes, exit.Code)
}
