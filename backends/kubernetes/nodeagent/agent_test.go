package nodeagent

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

func TestAgent_runsWhatIsDue(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.write(t, "b.yaml", strings.Replace(nodetest.Doc("b", "one"), "spec: {", "spec: {interval: 30s, ", 1))
	f.pass(t)
	if f.content(t, "a") != "one" || f.content(t, "b") != "one" {
		t.Fatalf("a holds %q, b %q", f.content(t, "a"), f.content(t, "b"))
	}
	f.observations()
	for _, tt := range []struct {
		name string
		do   func()
		wait time.Duration
		want int64 // observations
	}{
		{"nothing is due", func() {}, 28 * time.Second, 0},
		{"an interval of its own", func() {}, 2 * time.Second, 1},
		{"the default interval", func() {}, 10*time.Minute - 30*time.Second, 20},
		{"another content: observed before the lock, under it and after", func() { f.write(t, "a.yaml", nodetest.Doc("a", "two")) }, 2 * time.Second, 3},
		{"the same content, written again", func() { f.write(t, "a.yaml", "# again\n"+nodetest.Doc("a", "two")) }, 2 * time.Second, 0},
		{"another name of the file", func() { f.remove(t, "a.yaml"); f.write(t, "c.yaml", nodetest.Doc("a", "two")) }, 2 * time.Second, 0},
		{"a clock that goes back makes nobody wait for longer", func() { f.clock = f.clock.Add(-time.Hour) }, 30 * time.Second, 1},
	} {
		tt.do()
		f.later(t, tt.wait)
		if got := f.observations(); got != tt.want {
			t.Errorf("%s: %d observations, want %d", tt.name, got, tt.want)
		}
	}
	f.Edit(t, "ignored")
	if err := os.WriteFile(filepath.Join(f.Env.Root, "etc/b"), []byte("by hand"), 0o644); err != nil {
		t.Fatal(err)
	}
	f.later(t, 30*time.Second)
	if got := f.content(t, "b"); got != "one" {
		t.Errorf("after a hand edit and its interval b holds %q", got)
	}
}

func TestAgent_backsOff(t *testing.T) {
	f := newDirFixture(t)
	*f.Handler.Fail = errors.New("disk on fire")
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.pass(t)
	if err := os.Remove(filepath.Join(f.Env.Root, "etc/a")); err != nil {
		t.Fatal(err)
	}
	calls := func() int64 { return f.Handler.Calls.Swap(0) }
	calls()
	var tries []int // seconds after the first failure
	for s := 2; s <= 1300; s += 2 {
		f.later(t, pollInterval)
		if calls() > 0 {
			tries = append(tries, s)
			_ = os.Remove(filepath.Join(f.Env.Root, "etc/a")) // or there would be nothing to do
		}
	}
	if diff := cmp.Diff([]int{2, 4, 8, 16, 32, 64, 128, 256, 512, 812, 1112}, tries); diff != "" {
		t.Errorf("tries (-want +got):\n%s", diff)
	}
	if n := strings.Count(f.log.String(), "run failed"); n != 1 {
		t.Errorf("the same error was logged %d times:\n%s", n, &f.log)
	}
	*f.Handler.Fail = nil
	f.later(t, 5*time.Minute)
	if s := f.status(t, "a"); s.LastResult != v1alpha1.Success || f.content(t, "a") != "one" {
		t.Errorf("status %+v, content %q", s, f.content(t, "a"))
	}
	for _, msg := range []string{"run failed", "run changed the host"} {
		if !regexp.MustCompile(msg + `" .* cause="first run: /etc/a \(value\)"`).MatchString(f.log.String()) {
			t.Errorf("no line %q with the cause in\n%s", msg, &f.log)
		}
	}
}

func TestAgent_waitIsNoFailure(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	*f.Handler.Fail = &drift.Wait{Until: f.clock.Add(time.Minute), Reason: "dpkg is busy"}
	f.pass(t)
	if got := f.states(t); len(got) != 0 {
		t.Errorf("a Wait wrote %v", got)
	}
	_ = os.Remove(filepath.Join(f.Env.Root, "etc/a"))
	f.Handler.Calls.Store(0)
	f.later(t, time.Minute-pollInterval)
	if n := f.Handler.Calls.Load(); n != 0 {
		t.Errorf("%d tries before the time", n)
	}
	*f.Handler.Fail = nil
	f.later(t, pollInterval)
	if s := f.status(t, "a"); s.LastResult != v1alpha1.Success {
		t.Errorf("status %+v", s)
	}
}

// A Wait is logged once however often it is retried, and so is the error after its timeout. An
// edit cancels it.
func TestAgent_waitIsLoggedOnce(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	*f.Handler.Hold = func() {
		_ = os.Remove(filepath.Join(f.Env.Root, "etc/a")) // or there would be nothing to do
		*f.Handler.Fail = &drift.Wait{Until: f.clock.Add(pollInterval), Reason: "dpkg is busy", GiveUp: time.Minute}
	}
	f.pass(t)
	for range 300 {
		_ = os.Remove(filepath.Join(f.Env.Root, "etc/a"))
		f.later(t, pollInterval)
	}
	waits, gaveUp := strings.Count(f.log.String(), "run deferred"), strings.Count(f.log.String(), `"gave up after 1m0s: dpkg is busy"`)
	if waits != 1 || gaveUp != 1 || f.status(t, "a").LastResult != v1alpha1.Error {
		t.Errorf("%d waits and %d failures:\n%s", waits, gaveUp, &f.log)
	}
	if n := f.Handler.Calls.Load(); n < 30 || n > 45 {
		t.Errorf("%d tries: it does not back off after it gave up", n)
	}
}

func TestAgent_editCancelsAWait(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	*f.Handler.Fail = &drift.Wait{Until: f.clock.Add(time.Hour), Reason: "dpkg is busy"}
	f.pass(t)
	*f.Handler.Fail = nil
	f.write(t, "a.yaml", nodetest.Doc("a", "two"))
	f.later(t, 2*pollInterval)
	if got := f.content(t, "a"); got != "two" {
		t.Errorf("content %q", got)
	}
	if s := f.status(t, "a"); s.LastResult != v1alpha1.Success || !s.Changed {
		t.Errorf("status %+v", s)
	}
}

func TestAgent_invalidIsNotRetried(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.write(t, "b.yaml", strings.Replace(nodetest.Doc("b", "one"), "path: /", "path: ", 1))
	f.pass(t)
	f.later(t, 5*time.Minute)
	s := f.status(t, "b")
	if want := filepath.Join(f.settings.ConfigDir, "b.yaml") + ": line 5, column 38: spec.params.path: must be absolute"; s.Message != want || s.LastResult != v1alpha1.Error {
		t.Errorf("status %+v, want %q", s, want)
	}
	if n := strings.Count(f.log.String(), "must be absolute"); n != 1 {
		t.Errorf("the error was logged %d times:\n%s", n, &f.log)
	}
	if f.content(t, "a") != "one" {
		t.Error("the other NodeConfig was not applied")
	}
}

// The last valid content of a file stays in force, and the status has the error.
func TestAgent_lastValidContentStays(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.pass(t)
	digest := f.status(t, "a").TriggerDigest
	f.write(t, "a.yaml", "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeCon")
	f.later(t, pollInterval)
	s := f.status(t, "a")
	if s.LastResult != v1alpha1.Error || !strings.HasSuffix(s.Message, "; using the last valid version") || s.TriggerDigest != digest {
		t.Errorf("status %+v", s)
	}
	if err := os.Remove(filepath.Join(f.Env.Root, "etc/a")); err != nil {
		t.Fatal(err)
	}
	f.later(t, 10*time.Minute)
	if got := f.content(t, "a"); got != "one" {
		t.Errorf("content %q", got)
	}
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.later(t, pollInterval)
	if s := f.status(t, "a"); s.LastResult != v1alpha1.Success {
		t.Errorf("status %+v", s)
	}
}

func TestAgent_conflict(t *testing.T) {
	f := newDirFixture(t)
	if err := os.MkdirAll(filepath.Join(f.Env.Root, "etc"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("/etc", filepath.Join(f.Env.Root, "link")); err != nil {
		t.Fatal(err)
	}
	f.write(t, "b.yaml", nodetest.Doc("b", "old"))
	f.write(t, "a.yaml", strings.NewReplacer("/etc/a", "/link/b", "name: c", "name: c").Replace(nodetest.Doc("a", "young")))
	f.pass(t)
	if got := f.content(t, "b"); got != "young" { // without creation times the name decides
		t.Errorf("content %q", got)
	}
	f.write(t, "b.yaml", strings.Replace(nodetest.Doc("b", "old"), "name: b", "name: b, creationTimestamp: 2026-01-01T00:00:00Z", 1))
	f.later(t, pollInterval)
	if got := f.content(t, "b"); got != "old" {
		t.Errorf("content %q", got)
	}
	s := f.status(t, "a")
	if s.LastResult != v1alpha1.Error || !strings.Contains(s.Message, "/link/b belongs to the older NodeConfig b") {
		t.Errorf("status %+v", s)
	}
	f.later(t, time.Hour)
	if got := f.content(t, "b"); got != "old" {
		t.Errorf("content %q: they alternate", got)
	}
	f.remove(t, "b.yaml")
	f.later(t, pollInterval)
	if got := f.content(t, "b"); got != "young" {
		t.Errorf("content %q after the older one is gone", got)
	}
}

func TestAgent_suspended(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "spec: {", "spec: {suspend: true, ", 1))
	f.write(t, "b.yaml", strings.Replace(nodetest.Doc("b", "two"), "/etc/b", "/etc/a", 1))
	f.pass(t)
	if s := f.status(t, "a"); s.Message != "suspended" || s.LastResult != v1alpha1.Success {
		t.Errorf("status %+v", s)
	}
	if f.content(t, "a") != "" {
		t.Error("a suspended NodeConfig, or one that claims what it owns, was applied")
	}
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.later(t, pollInterval)
	if s := f.status(t, "a"); s.Message != "configuration applied; edited: /etc/a (value)" || f.content(t, "a") != "one" {
		t.Errorf("status %+v, content %q", s, f.content(t, "a"))
	}
}

func TestAgent_pendingRestart(t *testing.T) {
	f := newDirFixture(t)
	f.Systemd.Change(t, func(u *contract.SystemdState) { u.Units["b.service"].Fails = 2 })
	f.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "spec: {", "spec: {services: [a.service, b.service], ", 1))
	f.pass(t)
	if s := f.status(t, "a"); !s.RestartPending || s.LastResult != v1alpha1.Error || !s.Changed {
		t.Errorf("status %+v", s)
	}
	f.later(t, 2*pollInterval)
	f.Restarts(t, "daemon-reload", "restart a.service", "restart b.service", "restart b.service", "restart b.service")
	if s := f.status(t, "a"); s.RestartPending || s.LastResult != v1alpha1.Success || s.Message != "services restarted" {
		t.Errorf("status %+v", s)
	}
	f.later(t, time.Hour)
	f.Restarts(t)
}

// Restarts of a deleted NodeConfig stay pending.
func TestAgent_orphanJournal(t *testing.T) {
	f := newDirFixture(t)
	f.Systemd.Change(t, func(u *contract.SystemdState) { u.Units["b.service"].Fails = 2 })
	f.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "spec: {", "spec: {services: [a.service, b.service], ", 1))
	f.pass(t)
	f.remove(t, "a.yaml")
	f.Systemd.Log(t)
	f.later(t, pollInterval)
	metrics := f.metrics(t)
	for _, want := range []string{`keel_nodeconfig_restart_pending{nodeconfig="restart/a"} 1`, `keel_nodeconfig_success{nodeconfig="restart/a"} 0`} {
		if !strings.Contains(metrics, want) {
			t.Errorf("no metric %s", want)
		}
	}
	f.stop(t) // also for a new agent
	f.later(t, 2*pollInterval)
	f.Restarts(t, "restart b.service", "restart b.service")
	if entries, err := os.ReadDir(filepath.Join(f.Env.Root, nodeconfig.JournalDir)); err != nil || len(entries) != 0 {
		t.Errorf("journals %v, %v", entries, err)
	}
	if got := f.states(t); len(got) != 0 {
		t.Errorf("statuses %v", got)
	}
	if len(f.agent.scheduler.states) != 0 {
		t.Errorf("%d entries are remembered", len(f.agent.scheduler.states))
	}
	if metrics := f.metrics(t); strings.Contains(metrics, "restart/a") || !strings.Contains(metrics, `keel_runs_total{handler="none"} 1`) {
		t.Errorf("metrics of what is no longer pending, or none of its run:\n%s", metrics)
	}
}

// An edit that makes a NodeConfig invalid does not hide a pending restart.
func TestAgent_restartPendingBesideAnError(t *testing.T) {
	f := newDirFixture(t)
	f.Systemd.Change(t, func(u *contract.SystemdState) { u.Units["b.service"].Fails = 99 })
	f.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "spec: {", "spec: {services: [b.service], ", 1))
	f.pass(t)
	f.stop(t) // the next agent does not know the previous content
	f.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "setting", "seting", 1))
	f.pass(t)
	if s := f.status(t, "a"); !s.RestartPending || !strings.Contains(s.Message, "seting") {
		t.Errorf("status %+v", s)
	}
	f.Systemd.Log(t)
	f.Systemd.Change(t, func(u *contract.SystemdState) { u.Units["b.service"].Fails = 0 })
	f.later(t, time.Minute)
	f.Restarts(t, "restart b.service") // the restart is required, although the NodeConfig is invalid
}

func TestAgent_brokenOrphanJournalRefuses(t *testing.T) {
	f := newDirFixture(t)
	file := filepath.Join(f.Env.Root, nodeconfig.JournalDir, "gone.json")
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	f.pass(t)
	f.later(t, time.Minute)
	if !strings.Contains(f.log.String(), nodeconfig.JournalDir+"/gone.json") {
		t.Errorf("log:\n%s", &f.log)
	}
	if _, err := os.Stat(file); err != nil {
		t.Error(err)
	}
	f.Restarts(t)
}

// Once a misspelt unit is fixed in the NodeConfig, its restart is no longer pending.
func TestAgent_misspeltUnit(t *testing.T) {
	f := newDirFixture(t)
	with := func(units string) string {
		return strings.Replace(nodetest.Doc("a", "one"), "spec: {", "spec: {services: ["+units+"], ", 1)
	}
	f.write(t, "a.yaml", with("a.service, aa.service"))
	f.pass(t)
	if s := f.status(t, "a"); !s.RestartPending || !strings.Contains(s.Message, "restart aa.service") {
		t.Errorf("status %+v", s)
	}
	f.write(t, "a.yaml", with("a.service"))
	f.later(t, pollInterval)
	if s := f.status(t, "a"); s.RestartPending || s.LastResult != v1alpha1.Success {
		t.Errorf("status %+v", s)
	}
	f.Restarts(t, "daemon-reload", "restart a.service")
}

// An unknown parameter is reported in the status, also beside an error, which it may
// explain.
func TestAgent_unknownParametersAreReported(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "value:", "valeu: x, value:", 1))
	f.write(t, "b.yaml", strings.Replace(nodetest.Doc("b", "one"), "path: /", "pth: /, path: ", 1))
	f.pass(t)
	if s := f.status(t, "a"); s.Message != "configuration applied; first run: /etc/a (value); ignored unknown fields: spec.params.valeu" {
		t.Errorf("status %+v", s)
	}
	if s := f.status(t, "b"); !strings.HasSuffix(s.Message, "params.path: must be absolute; ignored unknown fields: spec.params.pth") {
		t.Errorf("status %+v", s)
	}
}
