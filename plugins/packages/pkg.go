package packages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// Pkg returns the package manager of FreeBSD. It implements holds with pkg-lock(8).
func Pkg() Manager {
	const tempFail = 75 // EX_TEMPFAIL: another pkg process has locked the database

	return Manager{Systems: []string{"freebsd"}, LockedCode: tempFail, Tool: pkg{}}
}

type pkg struct{}

const (
	// pkgProgram does not exist on a new system, which only has the bootstrapper of pkg(7).
	pkgProgram  = "/usr/local/sbin/pkg"
	pkgDatabase = "/var/db/pkg/local.sqlite"
)

// bootstrapped reports whether pkg itself is installed. It returns an error if pkg is missing although a package
// database exists, because Keel then cannot tell which packages are installed.
func (pkg) bootstrapped(files *host.View) (bool, error) {
	_, err := files.Stat(pkgProgram)
	if !host.IsMissing(err) {
		return err == nil, err
	}

	_, err = files.Stat(pkgDatabase)
	if host.IsMissing(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	return false, errors.New("pkg is missing, although it has installed packages: run pkg bootstrap -f")
}

// query runs a pkg query without refreshing the catalogue. If pkg is not bootstrapped yet, the output is empty.
func (p pkg) query(ctx context.Context, req handler.Request, args ...string) (string, error) {
	if ok, err := p.bootstrapped(req.Files); !ok {
		return "", err
	}

	out, err := query(ctx, req, append([]string{pkgProgram, "-o", "REPO_AUTOUPDATE=false"}, args...)...)

	// pkg exits with status 1 and no error message if nothing matches, and after a dry run. Neither is a failure.
	// Stderr can also equal the output, because retryingRunner replaces an empty error message with the output.
	exit, failed := errors.AsType[*command.ExitError](err)
	if failed && exit.Code == 1 && (exit.Stderr == "" || exit.Stderr == out) {
		return out, nil
	}

	return out, err
}

func (p pkg) Installed(ctx context.Context, req handler.Request, name string) (State, error) {
	out, err := p.query(ctx, req, "query", "--all", "%n %v %a %k")
	if err != nil {
		return State{}, err
	}

	state := State{All: out}
	for line := range strings.Lines(out) {
		words := strings.Fields(line)
		if len(words) != 4 {
			return state, fmt.Errorf("unexpected pkg output %q: want a name, a version and two flags", line)
		}
		if words[0] != name {
			continue
		}

		state.Present = true
		state.Package = Package{Version: words[1], Held: words[3] == "1"}

		if words[2] == "1" {
			state.Broken = dependency
		}
	}

	return state, nil
}

// pkgOutdated matches a line of pkg version, such as "curl-8.9.0  <  needs updating (remote has 8.9.1)".
var pkgOutdated = regexp.MustCompile(`(?m)^(\S+)-[^-\s]+\s+<\s+needs updating \(remote has (\S+)\)$`)

func (p pkg) Newer(ctx context.Context, req handler.Request) (map[string]string, error) {
	out, err := p.query(ctx, req, "version", "--remote", "--verbose", "--like", "<")

	newer := map[string]string{}
	for _, found := range pkgOutdated.FindAllStringSubmatch(out, -1) {
		newer[found[1]] = found[2]
	}

	return newer, err
}

// Offer returns the version of a package in each repository. The first is the one that pkg would install, because pkg
// lists its preferred version first.
func (p pkg) Offer(ctx context.Context, req handler.Request, name string) (offer Offer, err error) {
	out, err := p.query(ctx, req, "rquery", "--case-sensitive", "%n %v", name)

	exit, failed := errors.AsType[*command.ExitError](err)
	if failed && strings.Contains(exit.Stderr, "'pkg update' required") {
		return Offer{}, nil // the caller refreshes the catalogue
	}

	for line := range strings.Lines(out) {
		if version, ok := strings.CutPrefix(strings.TrimSpace(line), name+" "); ok {
			offer.Versions = unique(offer.Versions, version)
		}
	}

	if len(offer.Versions) > 0 {
		offer.Candidate = offer.Versions[0]
	}

	return offer, err
}

// Owned queries pkg, which prints "FILE was installed by package NAME" for each file that it knows.
func (p pkg) Owned(ctx context.Context, req handler.Request, files []string) (owned []string, err error) {
	out, err := p.query(ctx, req, append([]string{"which"}, files...)...)

	for _, file := range files {
		if strings.Contains("\n"+out, "\n"+file+" was installed by package ") {
			owned = append(owned, file)
		}
	}

	return owned, err
}

func (p pkg) Do(ctx context.Context, c handler.Call, change Change) error {
	switch change.Action {
	case Refresh:
		// The bootstrapper of the base system installs pkg first, if necessary.
		_, err := c.Run.Run(ctx, command.Cmd{Argv: []string{"pkg", "update"}, Env: []string{"ASSUME_ALWAYS_YES=yes"}})
		return err
	case Install:
		return p.install(ctx, c, change)
	case Remove:
		return p.remove(ctx, c, change)
	case Hold:
		return p.each(ctx, c, change.names(), "lock")
	case Unhold:
		return p.each(ctx, c, change.names(), "unlock")
	default:
		return nil // pkg needs no repair after an interrupted run
	}
}

// each runs a subcommand that takes one package at a time.
func (pkg) each(ctx context.Context, c handler.Call, names []string, args ...string) error {
	for _, name := range names {
		argv := slices.Concat([]string{pkgProgram}, args, []string{"--yes", "--case-sensitive", name})
		if err := do(ctx, c, argv...); err != nil {
			return err
		}
	}

	return nil
}

func (p pkg) install(ctx context.Context, c handler.Call, change Change) error {
	var fetched Change
	for _, item := range change.Items {
		if item.Version != item.Current.Version {
			fetched.Items = append(fetched.Items, item)
		}
	}

	if len(fetched.Items) > 0 {
		args := fetched.specs("-", "install", "--no-repo-update", "--case-sensitive", "--force")
		conflict := func(others []string) error {
			return conflictsWith(change, others, change.names("pkg", "install")...)
		}

		if err := p.transact(ctx, c, args, change.names(), conflict); err != nil {
			return err
		}
	}

	return p.each(ctx, c, change.names(), "set", "--automatic", "0")
}

func (p pkg) remove(ctx context.Context, c handler.Call, change Change) error {
	args := change.names("delete", "--case-sensitive")

	return p.transact(ctx, c, args, change.names(), func(others []string) error {
		return fmt.Errorf("package %s is needed by others: %s", handler.Listed(change.names()), handler.Listed(others))
	})
}

// transact runs a pkg subcommand after checking its plan with a dry run. The check is needed because pkg would remove
// dependent or conflicting packages without asking. If the plan removes packages besides the named ones, transact runs
// nothing and returns the error from the refusal callback.
func (p pkg) transact(
	ctx context.Context,
	c handler.Call,
	args []string,
	names []string,
	refusal func(others []string) error,
) error {
	plan, err := p.query(ctx, c.Request, slices.Insert(slices.Clone(args), 1, "--dry-run")...)
	if err != nil {
		return err
	}

	others := slices.DeleteFunc(pkgRemovals(plan), func(name string) bool { return slices.Contains(names, name) })
	if len(others) > 0 {
		return refusal(others)
	}

	return do(ctx, c, slices.Concat([]string{pkgProgram, args[0], "--yes"}, args[1:])...)
}

// pkgRemovals returns the names below the heading "Installed packages to be REMOVED:" of a plan.
func pkgRemovals(plan string) (names []string) {
	_, section, _ := strings.Cut(plan, "to be REMOVED:\n")
	section, _, _ = strings.Cut(section, "\n\n")

	for line := range strings.Lines(section) {
		name, _, _ := strings.Cut(strings.TrimSpace(line), ":")
		names = append(names, name)
	}

	return names
}
