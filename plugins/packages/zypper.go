package packages

import (
	"context"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// Zypper returns the package manager of openSUSE and SLES.
func Zypper() Manager {
	return Manager{
		Systems:    []string{"opensuse-leap", "opensuse-tumbleweed", "sles"},
		Locks:      rpmLocks(),
		LockedCode: 7,
		Tool:       zypper{},
	}
}

type zypper struct{}

func (zypper) Installed(ctx context.Context, req handler.Request, name string) (State, error) {
	text, err := req.Files.Read("/etc/zypp/locks", maxConfig)
	if err != nil && !host.IsMissing(err) {
		return State{}, err
	}

	held := false
	for line := range strings.Lines(string(text)) {
		locked, ok := strings.CutPrefix(line, "solvable_name:")
		held = held || (ok && strings.TrimSpace(locked) == name)
	}

	s, err := rpmInstalled(ctx, req, name, held)
	if err != nil || len(s.Also) == 0 {
		return s, err
	}

	// An interrupted upgrade leaves two versions installed. Packages that may have several versions, such as kernels,
	// declare that by providing "multiversion(…)".
	out, err := query(ctx, req, "rpm", "-q", "--provides", "--", name)
	if !strings.Contains(out, "multiversion(") {
		s.Broken = halfInstalled
	}

	return s, err
}

// table runs a zypper query without refreshing the package lists, and returns the rows of the table that it prints. The
// newest version comes first.
func (zypper) table(ctx context.Context, req handler.Request, args ...string) (rows [][]string, err error) {
	out, err := query(ctx, req, append([]string{"zypper", "--non-interactive", "--quiet", "--no-refresh"}, args...)...)
	if exited(err, 104, 106) { // nothing was found, or a repository was skipped
		err = nil
	}

	_, body, _ := strings.Cut(out, "-+-")
	for line := range strings.Lines(body) {
		columns := strings.Split(line, "|")
		for i := range columns {
			columns[i] = strings.TrimSpace(columns[i])
		}

		if len(columns) > 5 {
			rows = append(rows, columns)
		}
	}

	return rows, err
}

func (z zypper) Newer(ctx context.Context, req handler.Request) (map[string]string, error) {
	rows, err := z.table(ctx, req, "list-updates", "--all") // --all includes held packages
	newer := map[string]string{}
	for _, row := range rows {
		newer[row[2]] = row[4]
	}

	return newer, err
}

func (z zypper) Offer(ctx context.Context, req handler.Request, name string) (o Offer, err error) {
	rows, err := z.table(ctx, req, "search", "--details", "--match-exact", "--type", "package", "--", name)
	if err != nil {
		return o, err
	}

	for _, row := range rows {
		if row[5] != "(System Packages)" { // this marks an installed version that no repository offers
			o.Versions = unique(o.Versions, row[3])
		}
	}

	if len(o.Versions) > 0 {
		o.Candidate = o.Versions[0]
		return o, nil
	}

	rows, err = z.table(ctx, req, "search", "--details", "--provides", "--match-exact", "--type", "package", "--", name)
	for _, row := range rows {
		o.Providers = unique(o.Providers, row[1])
	}

	return o, err
}

// zypperRemoves matches the list of packages that an installation would remove. Keel has to check a dry run, because
// zypper has no option that forbids such removals.
var zypperRemoves = regexp.MustCompile(`going to be REMOVED:\n((?: .*\n)+)`)

func (zypper) Do(ctx context.Context, c handler.Call, change Change) error {
	zypper := func(args ...string) error {
		err := do(ctx, c, append([]string{"zypper", "--non-interactive", "--quiet"}, args...)...)
		if exited(err, 100, 101, 102, 103, 106, 107) { // these informational codes mean that the change is done
			return nil
		}

		return err
	}

	switch change.Action {
	case Refresh:
		return zypper("refresh")
	case Install:
		options := []string{"--oldpackage", "--auto-agree-with-licenses"}
		if change.reinstalls() {
			options = append(options, "--force")
		}

		args := change.specs("=", append(options, "--")...)
		dryRun := []string{"zypper", "--non-interactive", "--no-refresh", "install", "--dry-run"}

		out, err := query(ctx, c.Request, append(dryRun, args...)...)
		if err != nil && !exited(err, 100, 101, 102, 103, 106, 107) {
			return err
		}

		if found := zypperRemoves.FindStringSubmatch(out); found != nil {
			others := slices.DeleteFunc(strings.Fields(found[1]), func(name string) bool {
				return slices.Contains(change.names(), name)
			})

			if len(others) > 0 { // removing a declared package's second version after an interrupted run is fine
				return conflictsWith(change, others, change.specs("=", "zypper", "install")...)
			}
		}

		return zypper(append([]string{"install"}, args...)...)
	case Remove:
		return rpmRemove(ctx, c, change)
	case Hold:
		return zypper(change.names("addlock", "--")...)
	case Unhold:
		return zypper(change.names("removelock", "--")...)
	}

	return nil // rpm needs no repair after an interrupted run
}
