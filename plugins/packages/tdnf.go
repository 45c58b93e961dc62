package packages

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// Tdnf returns the package manager of Azure Linux and Photon OS.
func Tdnf() Manager {
	return Manager{
		Systems: []string{"azurelinux", "mariner", "photon"},
		Locks:   append(rpmLocks(), "/var/run/.tdnf-instance-lockfile"),
		Tool:    tdnf{},
	}
}

type tdnf struct{ dnf } // embeds dnf for its method Owned, which queries rpm

// tdnfLocks is the directory whose files list the held packages, one name on each line.
const tdnfLocks = "/etc/tdnf/locks.d"

func (tdnf) Installed(ctx context.Context, req handler.Request, name string) (State, error) {
	files, err := lockFiles(req.Files, name)
	if err != nil {
		return State{}, err
	}

	return rpmInstalled(ctx, req, name, len(files) > 0)
}

// lockFiles finds the files in /etc/tdnf/locks.d that put the named package on hold. It maps the path of each such file
// to its lines.
func lockFiles(files *host.View, name string) (map[string][]string, error) {
	names, err := files.List(tdnfLocks)
	if host.IsMissing(err) {
		return nil, nil
	}

	holding := map[string][]string{}

	for _, file := range names {
		if path.Ext(file) != ".conf" {
			continue
		}

		text, err := files.Read(path.Join(tdnfLocks, file), maxConfig)
		if err != nil {
			return nil, err
		}

		if lines := slices.Collect(strings.Lines(string(text))); slices.ContainsFunc(lines, isLineOf(name)) {
			holding[path.Join(tdnfLocks, file)] = lines
		}
	}

	return holding, err
}

func isLineOf(name string) func(line string) bool {
	return func(line string) bool { return strings.TrimSpace(line) == name }
}

// list runs tdnf list without refreshing the package lists. Each row holds the name, version and repository of a
// package.
func (tdnf) list(ctx context.Context, req handler.Request, args ...string) (rows [][]string, err error) {
	out, err := query(ctx, req, append([]string{"tdnf", "-C", "list"}, args...)...)
	if exit, ok := errors.AsType[*command.ExitError](err); ok && tdnfFindsNothing.MatchString(exit.Stderr) {
		return nil, nil
	}

	for line := range strings.Lines(out) {
		if row := strings.Fields(line); len(row) == 3 && strings.Contains(row[0], ".") {
			row[0] = strings.TrimSuffix(row[0], path.Ext(row[0])) // remove the architecture
			rows = append(rows, row)
		}
	}

	return rows, err
}

// tdnfFindsNothing matches the errors that tdnf returns if no package matches, or if the lists were never fetched.
var tdnfFindsNothing = regexp.MustCompile(`Error\((1011|1034)\)`)

func (t tdnf) Newer(ctx context.Context, req handler.Request) (map[string]string, error) {
	rows, err := t.list(ctx, req, "upgrades")
	newer := map[string]string{}

	for _, row := range rows {
		if known, ok := newer[row[0]]; !ok || compareRPM(row[1], known) > 0 {
			newer[row[0]] = row[1]
		}
	}

	return newer, err
}

func (t tdnf) Offer(ctx context.Context, req handler.Request, name string) (o Offer, err error) {
	rows, err := t.list(ctx, req, name)

	for _, row := range rows {
		if row[0] == name && row[2] != "@System" {
			o.Versions = unique(o.Versions, row[1])
		}
	}

	slices.SortFunc(o.Versions, func(a, b string) int { return compareRPM(b, a) })

	if len(o.Versions) > 0 {
		o.Candidate = o.Versions[0]
	}
	if err != nil || o.Candidate != "" {
		return o, err
	}

	out, _ := query(ctx, req, "tdnf", "-C", "repoquery", "--whatprovides", name) // only improves the error

	for _, match := range nameVersionRelease.FindAllStringSubmatch(out, -1) {
		o.Providers = unique(o.Providers, match[1])
	}

	return o, nil
}

// nameVersionRelease matches a line such as keel-tool-1.2-1.noarch.
var nameVersionRelease = regexp.MustCompile(`(?m)^(\S+)-[^-\s]+-[^-\s]+$`)

func (t tdnf) Do(ctx context.Context, c handler.Call, change Change) error {
	switch change.Action {
	case Refresh:
		return do(ctx, c, "tdnf", "-q", "--refresh", "makecache")
	case Install:
		return t.install(ctx, c, change)
	case Remove:
		return rpmRemove(ctx, c, change)
	case Hold, Unhold:
		return t.hold(ctx, c, change)
	}

	return nil // rpm needs no repair after an interrupted run
}

func (tdnf) install(ctx context.Context, c handler.Call, change Change) error {
	plan, err := query(ctx, c.Request, change.specs("=", "tdnf", "--assumeno", "install")...)

	exit, exited := errors.AsType[*command.ExitError](err)
	declined := exited && strings.Contains(exit.Stderr, "Error(1032)") // the expected result of --assumeno

	if err != nil && !declined {
		return err
	}

	if others := tdnfRemoves(plan); len(others) > 0 {
		return conflictsWith(change, others, change.specs("=", "tdnf", "install")...)
	}

	return do(ctx, c, change.specs("=", "tdnf", "-q", "-y", "install")...)
}

// tdnfRemoves returns the packages that a plan would remove.
func tdnfRemoves(plan string) (others []string) {
	removing := false

	for line := range strings.Lines(plan) {
		switch fields := strings.Fields(line); {
		case len(fields) == 0:
			removing = false
		case len(fields) == 1:
			removing = fields[0] == "Removing:" || fields[0] == "Obsoleting:"
		case removing:
			others = unique(others, fields[0])
		}
	}

	return others
}

func (tdnf) hold(ctx context.Context, c handler.Call, change Change) error {
	for _, name := range change.names() {
		files, err := lockFiles(c.Files, name)
		if err != nil {
			return err
		}

		if change.Action == Hold {
			own := path.Join(tdnfLocks, "keel-"+name+".conf")
			_, err = c.Tree.Put(ctx, own, strings.NewReader(name+"\n"), host.Attr{Fresh: 0o644, Parents: 0o755})
		} else {
			err = unlock(ctx, c.Tree, files, name)
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// unlock releases the hold on a package, by removing its name from the given files of /etc/tdnf/locks.d. It deletes a
// file that becomes empty.
func unlock(ctx context.Context, tree *host.Tree, files map[string][]string, name string) (err error) {
	for file, lines := range files {
		before := []byte(strings.Join(lines, ""))
		rest := strings.Join(slices.DeleteFunc(lines, isLineOf(name)), "")

		if rest == "" {
			_, err = tree.Remove(file)
		} else {
			_, err = tree.Put(ctx, file, strings.NewReader(rest), host.Attr{Base: before})
		}

		if err != nil {
			return err
		}
	}

	return nil
}
