package arrivals

import (
	"os"
	"testing"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/statetest"
)

var (
	noon    = time.Date(2026, 10, 15, 12, 0, 0, 0, time.UTC)
	edited  = Revision{Digest: "1", Applies: true}
	leaving = Revision{Digest: "leaving", Prunes: true}
)

func openTree(t *testing.T) (tree *host.Tree, root string) {
	root = t.TempDir()

	tree, err := host.OpenTree(root)
	must.NoError(t, err)
	t.Cleanup(func() { _ = tree.Close() })

	return tree, root
}

func TestMayReplace(t *testing.T) {
	for name, tc := range map[string]struct {
		revision Revision
		// earlier is how long before the deletion the revision arrives.
		earlier time.Duration
		slack   time.Duration
		want    bool
	}{
		"long before":          {revision: edited, earlier: time.Minute, slack: time.Second},
		"just before":          {revision: edited, earlier: time.Second, slack: time.Minute, want: true},
		"the clock stood":      {revision: edited},
		"the clock went back":  {revision: edited, earlier: -time.Hour},
		"not to be applied":    {revision: Revision{Digest: "1"}, slack: time.Minute},
		"edited with deletion": {revision: Revision{Digest: "0", Applies: true}, earlier: time.Hour, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			tree, _ := openTree(t)

			l := Open(tree, "site")
			l.Note(noon.Add(-tc.earlier), map[string]Revision{"new": tc.revision, "old": {Digest: "1", Prunes: true}}, true)
			must.NoError(t, l.Save(t.Context()))

			current := tc.revision
			current.Digest = "1"

			l = Open(tree, "site")
			l.Slack = tc.slack
			l.Note(noon, map[string]Revision{"new": current, "old": leaving}, true)

			if got := l.MayReplace("new", "old"); got != tc.want {
				t.Errorf("got %t", got)
			}
			if !l.MayReplace("unknown", "old") {
				t.Error("an unknown revision counts as old")
			}
		})
	}
}

func TestForget_letsARevisionArriveAgain(t *testing.T) {
	tree, _ := openTree(t)

	l := Open(tree, "site")
	l.Note(noon, map[string]Revision{"new": edited}, true)
	l.ForgetFunc(func(string) bool { return true })
	l.Note(noon.Add(time.Hour), map[string]Revision{"new": edited, "old": leaving}, true)

	if !l.MayReplace("new", "old") {
		t.Error("a commit that is made again would lose the old NodeConfig")
	}
}

func TestNote_datesARevisionFromWhenTheSourceIsComplete(t *testing.T) {
	tree, _ := openTree(t)

	l := Open(tree, "site")
	l.Note(noon, map[string]Revision{"old": {Digest: "1", Prunes: true}, "unrelated": edited}, true)
	l.Note(noon.Add(time.Hour), map[string]Revision{"new": edited, "unrelated": edited}, false)
	must.NoError(t, l.Save(t.Context()))

	l = Open(tree, "site")
	l.Note(noon.Add(2*time.Hour), map[string]Revision{"old": leaving}, true)

	if !l.MayReplace("new", "old") || l.MayReplace("unrelated", "old") {
		t.Errorf("got %+v", l.Arrivals)
	}
}

func TestSave_keepsAFileOnlyWhileSomethingPrunes(t *testing.T) {
	tree, root := openTree(t)
	l := Open(tree, "site")

	for _, r := range []Revision{edited, leaving, edited} {
		l.Note(noon, map[string]Revision{"a": r}, true)
		must.NoError(t, l.Save(t.Context()))

		if _, err := os.Stat(root + l.file); (err == nil) != r.Prunes {
			t.Errorf("%+v: got %v", r, err)
		}
	}
}

func TestRecord_storedFormat(t *testing.T) {
	example := record{Arrivals: map[string]arrival{"motd": {Revision: Revision{Digest: "5f", Applies: true, Prunes: true}, Time: noon, Provisional: true}}}

	statetest.Check(t, "node-agent", Dir+"/example.json", format(), example)
}
