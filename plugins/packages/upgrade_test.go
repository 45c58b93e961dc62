package packages

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/plugins/packages/dpkg"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/hosttest"
)

func TestUpgrade_isOwedAgainWithoutAnExclusion(t *testing.T) {
	made := &upgrade{text: "a"}

	h := hosttest.New(t)
	h.Write(made.file(), `{"formatVersion":1,"text":"a","time":"2027-01-15T12:00:00Z","excluded":["db*"]}`)

	for exclude, want := range map[string]bool{"db*": true, "db* web": true, "web": false, "": false} {
		made.Exclude = strings.Fields(exclude)

		if isDone, _, err := made.recorded(&h.Tree.View); isDone != want || err != nil {
			t.Errorf("exclude %q: got %t, %v", exclude, isDone, err)
		}
	}
}

func TestStatus_reportsAMissedUpdateUntilItIsDealtWith(t *testing.T) {
	const installed = "Package: rsync\nStatus: install ok installed\nVersion: 3.2.7\n\n"

	h := hosttest.New(t)

	record := func(u upgrade, day int, rest string) {
		h.Write(u.file(), fmt.Sprintf(`{"formatVersion":1,"text":%q,"time":"2027-01-%dT12:00:00Z"%s}`, u.text, day, rest))
	}

	expect := func(when, database string, want int) {
		t.Helper()
		h.Write("/var/lib/dpkg/status", database)

		if status, err := (Handler{}).Status(t.Context(), &h.Tree.View, nil); len(status.Problems) != want || err != nil {
			t.Errorf("%s: got %+v, %v", when, status, err)
		}
	}

	record(upgrade{text: "a"}, 10, `,"installed":["web 1 -> 2"],"leftOut":{"rsync":"why"},"missed":[{"name":"rsync","from":"3.2.7","to":"3.5.0"}]`)
	expect("at first", installed, 1)
	expect("installed by hand", strings.Replace(installed, "3.2.7", "3.5.0", 1), 0)
	expect("held", strings.Replace(installed, "install ok", "hold ok", 1), 0)

	record(upgrade{text: "b", Selection: dpkg.Selection{Names: []string{"web"}}}, 11, "")
	expect("after an upgrade of other packages", installed, 1)

	record(upgrade{text: "c", Selection: dpkg.Selection{Security: true}}, 12, "")
	expect("after an upgrade that excludes it", installed, 0)

	if got := (Handler{}).Summary(&h.Tree.View, map[string]string{"upgrade": "a"}); got != "left out rsync (why); upgraded web 1 -> 2" {
		t.Errorf("the summary is %q", got)
	}
}

func TestUpgrade_sparesTheServicesOfExcludedPackages(t *testing.T) {
	run := responses{
		"dpkg-query": func(argv []string) (string, error) {
			switch {
			case slices.Contains(argv, "-W"):
				return "dpkg\tamd64\tinstall\tinstalled\t1\ndb\tamd64\tinstall\tinstalled\t1\n", nil
			case slices.Contains(argv, "db:amd64"):
				return "/usr/bin/db\n/usr/lib/systemd/system/db@.service\n", nil
			default:
				return "", nil
			}
		},
		"sh": func([]string) (string, error) { return "0::/system.slice/runs-db.service\n", nil },
	}

	root := t.TempDir()
	put(t, root, map[string]string{"/run/systemd/system/a.service": ""})

	j := &job{call: contract.Call(t, root, run, nil)}
	j.want.upgrade = &upgrade{Selection: dpkg.Selection{Exclude: []string{"db*"}}, noRestart: []string{"listed.service"}}

	got, err := j.versionChange(t.Context())
	if want := []string{"runs-db.service", "db@*.service", "listed.service"}; !slices.Equal(got.Spare, want) || err != nil {
		t.Errorf("got %q, %v, want %q", got.Spare, err, want)
	}
}
