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
	Systems []string // the values of ID in os-release that select this manager, compared exactly
	// These fields detect that another program holds the package manager's lock. Locks are the files that the manager
	// locks, LockFile is a file that exists only while the lock is held, and LockedCode is the exit code of a command
	// that could not get the lock.
	Locks      []string
	LockFile   string
	LockedCode int
	Tool
}

// A Tool runs the commands of a package manager and parses their output. The handler makes all decisions. If a query
// fails, a Tool must return an error, and never report the package as not installed.
type Tool interface {
	// Installed returns the state of the named package. It lists all packages to do so, which lets one cached query
	// serve every name. Only a package that is installed in several versions may need a query of its own.
	Installed(ctx context.Context, req handler.Request, name string) (State, error)
	// Newer maps the name of each package that can be upgraded to its newest version in the package lists.
	Newer(ctx context.Context, req handler.Request) (map[string]string, error)
	// Offer returns the versions that the package lists offer for a name. It does not refresh the lists.
	Offer(ctx context.Context, req handler.Request, name string) (Offer, error)
	// Owned filters files down to the ones that belong to a package. It uses a single query.
	Owned(ctx context.Context, req handler.Request, files []string) ([]string, error)
	// Do makes one change.
	Do(ctx context.Context, c handler.Call, change Change) error
}

// A versionChooser is a Tool whose package manager does not always take the newest of the versions that match a pattern.
type versionChooser interface {
	// prefer returns which of the given versions, which all match the pin, the package manager would install. It returns
	// "" if the package manager would take none of them.
	prefer(ctx context.Context, req handler.Request, p pin, versions []string) (string, error)
}

// A State describes one package and the overall condition of the package database.
type State struct {
	Package
	Present bool // the package is installed, at least in part
	// Interrupted describes a run of the package manager that was killed, or is empty. Such a run must be repaired
	// before any change.
	Interrupted string
	// All is the raw listing of all installed packages. Comparing two listings shows whether any package has changed.
	All string
}

// A Package is the state of a fully or partly installed package, such as its version and whether it is held.
type Package struct {
	Version string
	Also    []string // other versions that are installed at the same time, as with kernels
	Held    bool     // a package that is not installed can be held too, which prevents its installation
	// Broken says why the package is not considered properly installed, such as "half-configured". It is empty
	// otherwise.
	Broken string
}

// maxConfig is the size limit, in bytes, for reading a package manager's own files.
const maxConfig = 64 << 20

const (
	// dependency is the value of Package.Broken for a package that the manager may remove once no other package needs
	// it.
	dependency = "only as a dependency"
	// halfInstalled is the value of Package.Broken for a package that must be installed again.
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
	Candidate string   // the version that the machine's preferences select; empty if there is none
	Versions  []string // all available versions, newest first
	Providers []string // packages that a virtual name or a group stands for
}

// best returns the version to install for a pin, or "" if none is acceptable.
func (o Offer) best(p pin) string {
	if o.Candidate != "" && p.accepts(o.Candidate) {
		return o.Candidate
	}

	if i := slices.IndexFunc(o.Versions, p.accepts); i >= 0 && p.version != "" {
		return o.Versions[i]
	}

	return ""
}

// A Change is one transaction for a package manager, such as installing a list of packages.
type Change struct {
	Action
	Items []Item   // empty for Refresh and Repair
	Keep  []Item   // for Install: pinned packages that are already in place
	Args  []string // for Upgrade: the arguments of apt-get that select the Items
}

// An Item is one package of a Change.
type Item struct {
	Name    string
	Version string  // for Install
	Current Package // the installed state before the change
	IsAny   bool    // for Install: any version will do, and Version is only the likely choice
}

// names appends the names of the packages to argv.
func (c Change) names(argv ...string) []string {
	for _, item := range c.Items {
		argv = append(argv, item.Name)
	}
	return argv
}

// specs appends each package to a command line, as its name and version with the separator between them.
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

// The actions that a Tool performs.
const (
	Refresh Action = "refresh"
	Repair  Action = "repair" // complete the run that State.Interrupted describes
	Install Action = "install"
	Upgrade Action = "upgrade" // only apt
	Remove  Action = "remove"  // fails if other packages depend on a removed package
	Hold    Action = "hold"
	Unhold  Action = "unhold"
)

// manager returns the named package manager. If name is empty, it selects the manager by the exact ID in the machine's
// os-release. It ignores ID_LIKE, because a related distribution may manage its packages differently.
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

// hasAnyManager reports whether the program of any known package manager may exist on the host. Image-based systems
// such as Flatcar, Bottlerocket and Talos have no package manager.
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

// query runs a read-only command and returns its output. If the program is missing, the error says to install it.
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

// conflictsWith returns the error for an installation that would remove the packages in others. The
// error suggests command as a way to replace them by hand.
func conflictsWith(change Change, others []string, command ...string) error {
	// The command is needed if further packages depend on the conflicting one, which then cannot be
	// removed first.
	return fmt.Errorf("package %s conflicts with %s, and Keel does not remove undeclared packages: declare the "+
		"conflicting packages with ensure: absent, list them all in names to change their versions together, "+
		"or replace it by hand with `%s`",
		handler.Listed(change.names()), handler.Listed(others), strings.Join(command, " "))
}

// exited reports whether a command ran and exited with one of the codes.
func exited(err error, codes ...int) bool {
	exit, ok := errors.AsType[*command.ExitError](err)
	return ok && slices.Contains(codes, exit.Code)
}
