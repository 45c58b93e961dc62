package nodeagent

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/nodetest"
)

func TestJitter_isSpreadEvenly(t *testing.T) {
	const nodes, parts = 1000, 10
	var counts [parts]int
	for i := range nodes {
		words := []string{fmt.Sprintf("node-%03d", i), "motd", "7", "sha256:1"}
		at := jitter(maxSpread, words...)
		if at < 0 || at >= maxSpread {
			t.Fatalf("%s is outside of %s", at, maxSpread)
		}
		if again := jitter(maxSpread, words...); again != at {
			t.Fatalf("%v: %s, and then %s", words, at, again)
		}
		counts[at*parts/maxSpread]++
	}
	for i, n := range counts {
		if n < 60 || n > 140 { // four standard deviations from a hundred
			t.Errorf("%d of %d nodes come in part %d of %d: %v", n, nodes, i, parts, counts)
		}
	}
	if jitter(0, "a") != 0 {
		t.Error("an empty window has parts")
	}
}

// The share depends on every word, and on the boundaries between words.
func TestJitter_dependsOnEveryWord(t *testing.T) {
	seen := map[time.Duration][]string{}
	for _, words := range [][]string{
		{"n", "motd", "1", "d"}, {"m", "motd", "1", "d"}, {"n", "issue", "1", "d"}, {"n", "motd", "2", "d"}, {"n", "motd", "1", "e"}, {"nm", "otd", "1", "d"},
	} {
		at := jitter(time.Hour, words...)
		if seen[at] != nil {
			t.Errorf("%v and %v come at once, at %s", seen[at], words, at)
		}
		seen[at] = words
	}
}

// scheduleFixture drives a scheduler with a single NodeConfig.
type scheduleFixture struct {
	*scheduler
	loop  drift.Loop
	entry entry
}

func newScheduleFixture() *scheduleFixture {
	f := &scheduleFixture{entry: testEntry()}
	f.scheduler = &scheduler{
		schedule: &f.loop.Schedule, log: slog.New(slog.DiscardHandler), defaultInterval: 10 * time.Minute, spread: spreadByNode("n", func(string) time.Duration { return maxSpread }),
		delayed: map[string]time.Time{},
		states:  map[string]*scheduleState{}, started: true, target: func(id string) drift.Target { return drift.Refused(id, nil) },
	}
	return f
}

func testEntry() entry {
	d := &nodeconfig.Document{Metadata: nodeconfig.Metadata{Name: "motd", UID: "1", Generation: 1}}
	d.Digest = "d1"

	return entry{document: d, resolved: d.Unrendered()}
}

// scheduled returns a fixture whose NodeConfig has just run.
func scheduled(t *testing.T) *scheduleFixture {
	f := newScheduleFixture()
	f.update("motd", f.entry, now)
	f.run(t, now)
	return f
}

// run records a successful run.
func (f *scheduleFixture) run(t *testing.T, at time.Time) {
	f.schedule.Request("motd", at)
	f.loop.Now = func() time.Time { return at }
	f.loop.Done = func(res drift.Result) { f.finished(outcome{Result: res, entry: f.entry}) }
	f.loop.Pass(t.Context())
}

func (f *scheduleFixture) edit(change func(*nodeconfig.Config)) {
	change(f.entry.resolved)
	f.entry.document.Metadata = f.entry.resolved.Metadata
}

// due returns the delay and the reason of the next run. why is empty if none is scheduled.
func (f *scheduleFixture) due(at time.Time) (in time.Duration, why string) {
	next, ok := f.schedule.Next()
	if !ok {
		return 0, ""
	}
	return next.Sub(at), strings.Fields(f.schedule.String())[1]
}

func TestSchedule_interval(t *testing.T) {
	for interval, want := range map[time.Duration]time.Duration{0: 10 * time.Minute, 10 * time.Second: 10 * time.Second} {
		f := newScheduleFixture()
		f.entry.document.Interval = interval
		f.update("motd", f.entry, now)
		f.run(t, now)
		if in, _ := f.due(now); in != want {
			t.Errorf("interval %s: due in %s, want %s", interval, in, want)
		}
	}
}

func TestSchedule_spreadsClusterWideChanges(t *testing.T) {
	for _, tt := range []struct {
		name   string
		before func(f *scheduleFixture)
		change func(c *nodeconfig.Config)
		spread bool
		why    string // empty: "changed"
	}{
		{name: "nothing", change: func(*nodeconfig.Config) {}, why: "interval"},
		{name: "another generation", change: func(c *nodeconfig.Config) { c.Generation++ }, spread: true},
		{name: "deleted and created", change: func(c *nodeconfig.Config) { c.UID = "2" }, spread: true},
		{name: "other data", change: func(c *nodeconfig.Config) { c.Digest = "d2" }, spread: true},
		{name: "a label: excluded", change: func(c *nodeconfig.Config) { c.Intent = nodeconfig.NotSelected }},
		{name: "a label: excluded, and what it references is not read then", change: func(c *nodeconfig.Config) { c.Intent, c.Digest = nodeconfig.NotSelected, "d2" }},
		{name: "a label: not excluded any more", change: func(c *nodeconfig.Config) { c.Intent, c.Digest = nodeconfig.Apply, "d1" }, before: func(f *scheduleFixture) {
			f.edit(func(c *nodeconfig.Config) { c.Intent, c.Digest = nodeconfig.NotSelected, "d2" })
			f.update("motd", f.entry, now)
			f.run(t, now)
		}},
		{name: "another generation that excludes", change: func(c *nodeconfig.Config) { c.Generation++; c.Intent = nodeconfig.NotSelected }, spread: true},
		{name: "a fact a template cannot do without", change: func(c *nodeconfig.Config) { c.Err = errors.New("no Node.InternalIP") }},
		{name: "it failed before", change: func(c *nodeconfig.Config) { c.Generation++ }, before: func(f *scheduleFixture) {
			f.finished(outcome{Result: drift.Result{Target: "motd", Err: errors.New("disk on fire")}, entry: f.entry})
		}},
		{name: "a directory is this node's alone", change: func(c *nodeconfig.Config) { c.Generation++ }, before: func(f *scheduleFixture) { f.spread = noSpread }},
		{name: "created", change: func(c *nodeconfig.Config) { c.Generation++ }, before: func(f *scheduleFixture) {
			f.remove("motd")
		}, spread: true, why: "new"},
		{name: "there at the start, and its data is read later", change: func(*nodeconfig.Config) {}, before: func(f *scheduleFixture) {
			f.remove("motd")
			f.started = false
			f.update("motd", entry{document: f.entry.document, resolved: &nodeconfig.Config{Err: source.ErrNotSynced}}, now)
			f.started = true
		}, why: "new"},
		{name: "in conflict with an older one", change: func(*nodeconfig.Config) {}, before: func(f *scheduleFixture) {
			f.entry.conflict = errors.New("owned by another")
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := scheduled(t)
			if tt.before != nil {
				tt.before(f)
			}
			f.edit(tt.change)
			at := now.Add(time.Minute)
			f.update("motd", f.entry, at)
			in, why := f.due(at)
			if want := cmp.Or(tt.why, "changed"); why != want {
				t.Fatalf("due in %s because %q, want %q", in, why, want)
			}
			if why != "interval" && tt.spread != (in > 0) || in > 9*time.Minute || tt.spread && in > time.Minute {
				t.Errorf("due in %s, want spread %v", in, tt.spread)
			}
		})
	}
}

func TestSchedule_withinATenthOfTheInterval(t *testing.T) {
	for _, tt := range []struct{ interval, most time.Duration }{
		{10 * time.Second, time.Second}, {5 * time.Minute, 30 * time.Second}, {10 * time.Minute, time.Minute}, {24 * time.Hour, time.Minute}, {0, time.Minute},
	} {
		var latest time.Duration
		for g := range int64(200) {
			f := scheduled(t)
			f.edit(func(c *nodeconfig.Config) { c.Interval, c.Generation = tt.interval, g+2 })
			f.update("motd", f.entry, now)
			in, _ := f.due(now)
			latest = max(latest, in)
		}
		if latest >= tt.most || latest < tt.most/2 {
			t.Errorf("interval %s: the latest of 200 comes after %s, want nearly %s", tt.interval, latest, tt.most)
		}
	}
}

// A NodeConfig that is edited every second still runs, and no later than after a single
// edit.
func TestSchedule_editsThatKeepComing(t *testing.T) {
	f := scheduled(t)
	clock, runs := now, 0
	for s := range 600 {
		clock = clock.Add(time.Second)
		f.edit(func(c *nodeconfig.Config) { c.Generation++ })
		f.update("motd", f.entry, clock)
		if in, _ := f.due(clock); in <= 0 {
			f.run(t, clock)
			runs++
		}
		if s == 60 && runs == 0 {
			t.Fatal("edits postponed the run beyond a minute")
		}
	}
	if runs < 10 || runs > 200 {
		t.Errorf("%d runs in 10 minutes of edits, which are spread over a minute each", runs)
	}
}

// A NodeConfig with unknown data does not run, whatever else changes. Its delay counts
// from when the data is known.
func TestSchedule_unknownData(t *testing.T) {
	f := scheduled(t)
	f.edit(func(c *nodeconfig.Config) {
		c.Generation++
		c.Err = fmt.Errorf("ConfigMap default/app %w", source.ErrNotSynced)
	})
	f.update("motd", f.entry, now)
	if in, why := f.due(now); why != "" {
		t.Errorf("due in %s (%s), before what it references is known", in, why)
	}
	f.edit(func(c *nodeconfig.Config) { c.Err = nil })
	at := now.Add(time.Hour)
	f.update("motd", f.entry, at)
	if in, why := f.due(at); in <= 0 || in > time.Minute || why != "new" {
		t.Errorf("due %s after it was read (%s)", in, why)
	}
}

// A handler learns which files are unclaimed only while the source is complete.
func TestAgent_unclaimedNeedsACompleteSource(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.write(t, "b.yaml", nodetest.Doc("b", "one"))
	f.pass(t)
	free := func() string {
		return fmt.Sprint(f.agent.runner.host.Claims.Unclaimed([]string{"/etc/a", "/etc/b", "/etc/x"}))
	}
	if got, want := free(), "[/etc/x] <nil>"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	f.write(t, "c.yaml", "{")
	f.later(t, 5*time.Second)
	if got, want := free(), "[/etc/x] some NodeConfigs of this host are unknown, so a file may belong to one of them: "+f.settings.ConfigDir+"/c.yaml: "; !strings.HasPrefix(got, want) {
		t.Errorf("beside a file that cannot be read: got %s, want %s", got, want)
	}
}

func TestSchedule_windowShrinks(t *testing.T) {
	f := newScheduleFixture()
	f.update("motd", f.entry, now)
	for _, wantDelay := range []bool{true, false} {
		f.shortenDelays(now)
		if in, _ := f.due(now); (in > 0) != wantDelay {
			t.Errorf("due in %s, want a delay: %t", in, wantDelay)
		}
		f.spread = noSpread
	}
}
