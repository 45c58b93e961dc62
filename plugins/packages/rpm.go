package packages

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// rpmLocks returns the lock files of rpm, which dnf and zypper use too.
func rpmLocks() []string {
	return []string{"/var/lib/rpm/.rpm.lock", "/usr/lib/sysimage/rpm/.rpm.lock", "/usr/share/rpm/.rpm.lock"}
}

// rpmInstalled queries rpm for the state of a package. If the package is installed in several versions, as a kernel can
// be, Version is the most recently installed version.
func rpmInstalled(ctx context.Context, req handler.Request, name string, held bool) (State, error) {
	// rpm omits a package that it cannot read, reports the problem on standard error, and still succeeds. The shell
	// redirects standard error to the output, so that such messages are seen.
	out, err := query(ctx, req, "sh", "-c", `exec rpm -qa --qf "$0" 2>&1`,
		`%{NAME}\t%{ARCH}\t%{INSTALLTIME}\t%|EPOCH?{%{EPOCH}:}:{}|%{VERSION}-%{RELEASE}\n`)
	if exited(err, 127) { // the shell's status for a missing program
		err = missing("rpm")
	}

	if err != nil {
		return State{}, err
	}

	if _, readErr, found := strings.Cut("\n"+out, "\nerror: "); found {
		readErr, _, _ = strings.Cut(readErr, "\n")
		return State{}, fmt.Errorf(
			"rpm cannot read all packages: %s: repair its database with rpm --rebuilddb, or restore it from a backup",
			readErr)
	}

	rows, err := rowsOf(name, "rpm", out)
	s := State{All: out, Package: Package{Held: held}}
	slices.Sort(rows) // each row begins with the installation time

	for _, row := range rows {
		_, version, _ := strings.Cut(row, "\t")

		if s.Present {
			s.Also = append(s.Also, s.Version)
		}

		s.Package = Package{Version: version, Also: s.Also, Held: held}
		s.Present = true
	}

	return s, err
}

// rowsOf returns the rows for one package from a listing of dpkg or rpm, without the name and architecture columns. It
// skips rows of a foreign architecture. It returns an error if the listing lacks the package manager itself. That is
// the only sign of a lost database, which dpkg and rpm do not report.
func rowsOf(name, manager, list string) (rows []string, err error) {
	native := native(list, manager)
	if native == "" {
		return nil, corruptDatabase(manager)
	}

	for line := range strings.Lines(list) {
		if row, ok := strings.CutPrefix(line, name+"\t"); ok {
			arch, rest, _ := strings.Cut(strings.TrimSuffix(row, "\n"), "\t")
			if arch == native || arch == "all" || arch == "noarch" {
				rows = append(rows, rest)
			}
		}
	}

	return rows, nil
}

// native returns the machine's native architecture, which it takes from the package manager's own row in a listing of
// dpkg or rpm. It returns "" if there is no such row.
func native(list, manager string) string {
	_, own, _ := strings.Cut("\n"+list, "\n"+manager+"\t")
	arch, _, _ := strings.Cut(own, "\t")
	return arch
}

func corruptDatabase(manager string) error {
	return fmt.Errorf("the database of %s is damaged and does not even list %s: "+
		"restore the database from a backup", manager, manager)
}

// rpmRemove removes packages with rpm, because dnf and zypper would also remove the packages that depend on them.
func rpmRemove(ctx context.Context, c handler.Call, change Change) error {
	return do(ctx, c, change.names("rpm", "-e", "--allmatches", "--")...)
}

// unique appends the names that are not in the list yet.
func unique(list []string, names ...string) []string {
	for _, name := range names {
		if !slices.Contains(list, name) {
			list = append(list, name)
		}
	}

	return list
}

// rpmSegment matches the parts of a version that rpm compares.
var rpmSegment = regexp.MustCompile(`[0-9]+|[A-Za-z]+|[~^-]`)

// compareRPM orders two versions of the form [EPOCH:]VERSION-RELEASE, as rpm-version(7) describes.
func compareRPM(a, b string) int {
	left := rpmSegments(a)
	right := rpmSegments(b)

	for i := range min(len(left), len(right)) {
		x := left[i]
		y := right[i]

		byValue := strings.Compare(x, y)
		if segmentRank(x) == numberRank {
			x = strings.TrimLeft(x, "0")
			y = strings.TrimLeft(y, "0")
			byValue = cmp.Or(cmp.Compare(len(x), len(y)), strings.Compare(x, y))
		}

		if order := cmp.Or(cmp.Compare(segmentRank(left[i]), segmentRank(right[i])), byValue); order != 0 {
			return order
		}
	}

	return 0
}

// rpmSegments splits a version into the segments that are compared, beginning with the epoch, which defaults to 0. A
// segment "-" marks the end of the version, and another the end of the release.
func rpmSegments(version string) []string {
	if !strings.Contains(version, ":") {
		version = "0:" + version
	}

	return rpmSegment.FindAllString(version+"-", -1)
}

const numberRank = 4

func segmentRank(segment string) int {
	if rank := strings.Index("~-^", segment); rank >= 0 {
		return rank
	}
	if segment[0] > '9' {
		return numberRank - 1
	}

	return numberRank
}
