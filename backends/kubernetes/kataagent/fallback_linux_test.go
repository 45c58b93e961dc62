package kataagent

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/await"
)

// The shipped RBAC allows get but not watch on the source. The agent tries once, then
// polls.
func TestAgent_mayNotWatchTheSource(t *testing.T) {
	x := newAPIFixture(t, kata.ConfigMap)
	namespace := x.ref.Namespace
	x.ServiceAccount(t, namespace, "agent")
	who := "--serviceaccount=" + namespace + ":agent"
	x.Kubectl(t, "", "create", "clusterrole", namespace, "--verb=get,list,watch,patch", "--resource=nodes")
	x.Kubectl(t, "", "create", "clusterrolebinding", namespace, "--clusterrole="+namespace, who)
	x.Kubectl(t, "", "create", "role", "agent", "-n", namespace, "--verb=get", "--resource=configmaps")
	x.Kubectl(t, "", "create", "rolebinding", "agent", "-n", namespace, "--role=agent", who)
	x.access = x.WithToken(x.NodeToken(t, namespace, "agent", x.node))
	await.Until(t, "the permissions work", func() bool {
		return x.Do(t.Context(), x.access, http.MethodGet, "/api/v1/nodes/"+x.node, nil, nil) == nil
	})
	x.do(http.MethodPost, x.path(), map[string]any{"metadata": map[string]any{"name": x.ref.Name}, "data": map[string]string{x.ref.Key: string(dropIn("A"))}})
	x.annotate(x.ref.String())
	began := time.Now()
	x.start(settings{Poll: 1})
	x.await(string(dropIn("A")))
	x.do(http.MethodPatch, x.path()+"/"+x.ref.Name, map[string]any{"data": map[string]string{x.ref.Key: string(dropIn("B"))}})
	x.await(string(dropIn("B")))
	refused := 0
	for _, r := range x.Requests(t, began) {
		if r.Code == http.StatusForbidden && r.Resource == "configmaps" {
			refused++
		}
	}
	if refused < 1 || refused > 2 { // a list may follow a watch
		t.Errorf("%d refused requests for the source", refused)
	}
}

// The probes, the log and the metrics of one agent after good and bad runs.
func TestAgent_reports(t *testing.T) {
	x := newAPIFixture(t, kata.ConfigMap)
	a := x.agent(settings{Poll: 30})
	var log bytes.Buffer
	a.log = slog.New(slog.NewTextHandler(&log, nil))
	pass := func(content string) {
		t.Helper()
		x.do(http.MethodPut, x.path()+"/"+x.ref.Name, map[string]any{"metadata": map[string]any{"name": x.ref.Name}, "data": map[string]string{x.ref.Key: content}})
		a.loop.Schedule.Request(path, time.Now())
		a.loop.Pass(t.Context())
	}
	x.do(http.MethodPost, x.path(), map[string]any{"metadata": map[string]any{"name": x.ref.Name}})
	x.annotate(x.ref.String())
	if err := a.health.Ready(); err == nil {
		t.Error("ready before the first run")
	}
	pass("no TOML")
	if err := a.health.Ready(); err == nil || !strings.Contains(err.Error(), "is not valid TOML") {
		t.Errorf("ready after a failed run: %v", err)
	}
	if values := values(t, a); values["last_sync_timestamp_seconds"] != 0 || values["sync_errors_total"] != 1 {
		t.Errorf("after a failed run: %v", values)
	}
	managed := filepath.Join(x.dir, "host/etc/k0s/containerd.toml")
	if err := os.WriteFile(managed, []byte("# k0s_managed=true\nversion = 2\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	pass(string(dropIn("A")))
	if err := a.health.Ready(); err != nil || strings.Contains(log.String(), reasonIgnored) {
		t.Errorf("after a good run: %v, log %s", err, &log)
	}
	if err := os.WriteFile(managed, []byte("version = 2\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	x.write(t, "edited")
	for range 2 {
		pass(string(dropIn("A")))
	}
	if n := strings.Count(log.String(), reasonIgnored); n != 1 {
		t.Errorf("reported %d times that k0s ignores the file:\n%s", n, &log)
	}
	got := values(t, a)
	if got["last_sync_timestamp_seconds"] == 0 {
		t.Error("no time of the last run")
	}
	delete(got, "last_sync_timestamp_seconds")
	want := map[string]float64{"writes_total": 2, "drift_corrected_total": 1, "deletes_total": 0, "restarts_total": 1, "sync_errors_total": 1}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("metrics (-want +got):\n%s", diff)
	}
}

// A dry run logs its plan only when the plan changes.
func TestAgent_dryRun(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	tree, err := host.OpenDirectory(filepath.Join(fx.dir, "host"), directory)
	if err != nil {
		t.Fatal(err)
	}
	defer tree.Close() //nolint:errcheck // nothing is written
	var log bytes.Buffer
	a := &agent{
		settings: settings{DryRun: true}, env: plugin.Env{Now: time.Now}, metrics: newMetrics(), tree: tree,
		log: slog.New(slog.NewTextHandler(&log, nil)),
	}
	for _, text := range []string{"write", "write", "restart", "", "restart"} {
		var steps []drift.Outcome
		if text != "" {
			steps = []drift.Outcome{{Step: drift.Step{Text: text, Do: func(context.Context) (bool, error) { return false, nil }}}}
		}
		a.report(drift.Result{Steps: steps})
	}
	var got []string
	for line := range strings.Lines(log.String()) {
		_, step, _ := strings.Cut(strings.TrimSpace(line), "step=")
		got = append(got, step)
	}
	if diff := cmp.Diff([]string{"write", "restart", "restart"}, got); diff != "" {
		t.Errorf("steps in the log (-want +got):\n%s", diff)
	}
}

// values returns the fivespot_kata_config_* metrics.
func values(t *testing.T, a *agent) map[string]float64 {
	t.Helper()
	families, err := a.metrics.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]float64{}
	for _, f := range families {
		if name, ok := strings.CutPrefix(f.GetName(), "fivespot_kata_config_"); ok {
			all[name] = f.GetMetric()[0].GetCounter().GetValue() + f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	return all
}

func TestSettings_check(t *testing.T) {
	for _, tt := range []struct {
		settings settings
		want     string
	}{
		{settings{}, "node-name is required"},
		{settings{NodeName: "a", MetricsAddr: "70000"}, `metrics-addr ":70000"`},
		{settings{NodeName: "a", Poll: -1}, "poll-interval-secs must be"},
	} {
		_, err := newAgent(plugin.Env{}, tt.settings, nil)
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%+v: %v, want %s", tt.settings, err, tt.want)
		}
	}
}

// An agent on a host without k0s creates nothing.
func TestAgent_hostWithoutK0s(t *testing.T) {
	x := newAPIFixture(t, kata.ConfigMap)
	k0s := filepath.Join(x.dir, "host", directory)
	if err := os.RemoveAll(k0s); err != nil {
		t.Fatal(err)
	}
	x.annotate(x.ref.String())
	a := x.agent(settings{Once: true})
	if err := a.start(context.WithoutCancel(t.Context())); err == nil || !strings.Contains(a.lastErr, "does k0s run on this node?") {
		t.Errorf("error %v, reported %s", err, a.lastErr)
	}
	if _, err := os.Lstat(k0s); !os.IsNotExist(err) {
		t.Errorf("%s: %v", directory, err)
	}
}

// During an outage of the API server the agent changes nothing and is not ready. Afterwards
// it continues.
func TestAgent_outage(t *testing.T) {
	x := newAPIFixture(t, kata.ConfigMap)
	x.do(http.MethodPost, x.path(), map[string]any{"metadata": map[string]any{"name": x.ref.Name}, "data": map[string]string{x.ref.Key: string(dropIn("A"))}})
	x.annotate(x.ref.String())
	a, _ := x.start(settings{Poll: 1})
	x.await(string(dropIn("A")))
	x.API.Stop()
	x.write(t, "edited")
	await.Until(t, "the agent is not ready", func() bool { return a.health.Ready() != nil })
	if text, err := os.ReadFile(x.fixture.path()); err != nil || string(text) != "edited" {
		t.Errorf("during the outage the file has %q, %v", text, err)
	}
	if err := x.API.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	x.await(string(dropIn("A")))
	await.Until(t, "the agent is ready", func() bool { return a.health.Ready() == nil })
	if n := x.restarts(t); n != 1 {
		t.Errorf("%d restarts, want only the first", n)
	}
}
