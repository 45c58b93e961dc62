package controlplane

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

const (
	alertsFile = "../../../deploy/freebsd/alerts.yaml"

	// clusterJob is the job that the reference tells users to configure.
	clusterJob = "keel-cluster"
)

// A scrape has the value of each series, whose labels include the job and the instance.
type scrape map[string]string

// scrape returns what Prometheus would get from the control plane.
func (f *fixture) scrape() scrape {
	response := httptest.NewRecorder()
	f.metrics.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/metrics", nil))

	target := fmt.Sprintf(`{job=%q,instance="a",`, clusterJob)
	all := scrape{"up" + target + "}": "1"}

	for line := range strings.Lines(response.Body.String()) {
		if !strings.HasPrefix(line, "keel_cluster_") || strings.Contains(line, "_duration_") {
			continue
		}

		series, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		name, labels, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
		all[name+target+labels+"}"] = value
	}

	return all
}

// scrapeWith waits until the metrics have all the lines.
func (f *fixture) scrapeWith(lines ...string) scrape {
	for _, line := range lines {
		f.eventually(func() error { return f.metric(line) })
	}

	return f.scrape()
}

// TestAlerts gives promtool the shipped rules, and what real control planes export.
func TestAlerts(t *testing.T) {
	parts.Need(t, "prometheus")

	healthy := start(t)
	healthy.addNode()

	troubled := start(t, func(s *settings) { s.NodeTimeout = time.Second })
	troubled.enrol("node", "x")
	troubled.enrol("node", "y")
	troubledScrape := troubled.scrapeWith(`keel_cluster_nodes{status="Dead"} 2`, "keel_cluster_moves_suspended 1")

	failed := start(t)
	failed.addNode()
	failed.applyServiceThatFitsNoNode()

	idle := start(t)
	idle.enrol("viewer", "bob")
	idle.skew.Store(int64(70 * 24 * time.Hour))

	standby := newFixture(t)
	standby.metrics = daemon.MetricsHandler(standby.registry(), standby.env.Log)

	t.Cleanup(func() { must.Do(standby.Close()) })

	tests := []struct {
		name   string
		scrape scrape
		want   []string
	}{
		{"a healthy cluster", healthy.scrape(), nil},
		{"only the controller for Kubernetes", scrape{`up{job="keel-controlplane",instance="b"}`: "1"}, nil},
		{"a broken path", scrapeBrokenPath(t), []string{"KeelClusterPathBroken"}},
		{
			"a failing backup",
			start(t, func(s *settings) { s.BackupCredentials = "missing" }).scrapeWith("keel_cluster_backup_failing 1"),
			[]string{"KeelClusterBackupFailing"},
		},
		{"a missing control plane", startWithMissingPeer(t).scrape(), []string{"KeelClusterMemberDown"}},
		{"an idle user", idle.scrape(), []string{"KeelClusterCredentialExpiring"}},
		{"only a standby", standby.scrape(), []string{"KeelClusterHasNoLeader"}},
		{"no control plane", scrape{`up{job="` + clusterJob + `",instance="a"}`: "0"}, []string{"KeelClusterHasNoLeader"}},
		{"unreachable nodes", troubledScrape, []string{"KeelClusterMovesSuspended", "KeelClusterNodeDown"}},
		{
			"a failed update",
			failed.scrapeWith("keel_cluster_services_failed 1"),
			[]string{"KeelServiceDegraded", "KeelServiceUpdateFailed"},
		},
	}

	var seen []string

	for _, tt := range tests {
		seen = append(seen, tt.want...)
		t.Run(tt.name, func(t *testing.T) { expectAlerts(t, tt.scrape, tt.want) })
	}

	for _, alert := range clusterAlerts() {
		if !slices.Contains(seen, alert) {
			t.Errorf("no case makes %s fire", alert)
		}
	}
}

func (f *fixture) applyServiceThatFitsNoNode() {
	service := apijail.Service{
		APIVersion: apijail.APIVersion,
		Kind:       apijail.ServiceKind,
		Metadata:   apijail.Metadata{Name: "web"},
		Spec: apijail.ServiceSpec{
			Replicas:                1,
			Port:                    80,
			Template:                jailDoc("", "").Spec,
			MinReadySeconds:         new(0),
			ProgressDeadlineSeconds: 1,
		},
	}
	service.Spec.Template.Resources.CPU = "64"

	must.Do(f.operator.Call(f.Context(), jailapi.PutService, "web", service, new(any)))
}

// clusterAlerts returns the names of the shipped alerts for the control plane.
func clusterAlerts() (names []string) {
	var file struct {
		Groups []struct {
			Name  string
			Rules []struct{ Alert string }
		}
	}

	must.Do(yaml.Unmarshal(must.Get(os.ReadFile(alertsFile)), &file))

	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			if group.Name == "keel-jail-cluster" {
				names = append(names, rule.Alert)
			}
		}
	}

	return names
}

// expectAlerts requires that nothing fires at once, and exactly these alerts if a state lasts.
func expectAlerts(t *testing.T, state scrape, want []string) {
	t.Helper()

	type object = map[string]any

	var series, samples []object
	for name, value := range state {
		series = append(series, object{"series": name, "values": value + "x20"})
	}

	for _, alert := range want {
		samples = append(samples, object{"labels": fmt.Sprintf("{alertname=%q}", alert), "value": 1})
	}

	const firing = `count by (alertname) (ALERTS{alertstate="firing"})`

	file := t.TempDir() + "/test.json"
	must.Do(os.WriteFile(file, must.Get(json.Marshal(object{
		"rule_files": []string{must.Get(filepath.Abs(alertsFile))},
		"tests": []object{{
			"interval":     "1m",
			"input_series": series,
			"promql_expr_test": []object{
				{"expr": firing, "eval_time": "0m"},
				{"expr": firing, "eval_time": "15m", "exp_samples": samples},
			},
		}},
	})), 0o600))

	promtool := exec.CommandContext(t.Context(), parts.Dir("prometheus")+"/usr/bin/promtool", "test", "rules", file)
	if out, err := promtool.CombinedOutput(); err != nil {
		t.Errorf("%v: %s\nfor %v", err, out, state)
	}
}

func scrapeBrokenPath(t *testing.T) scrape {
	f := start(t, func(s *settings) { s.NodeTimeout = time.Minute })
	client := f.client(f.enrol("node", "x"))

	var node clusterapi.Node
	must.Do(f.operator.Call(t.Context(), jailapi.GetNode, "x", nil, &node))

	paths := []clusterapi.BrokenPath{{Subnet: netip.MustParsePrefix(node.Subnet)}}
	beat := clusterapi.Heartbeat{Address: nodeAddress, Report: &clusterapi.Report{Platform: "linux/amd64", BrokenPaths: paths}}
	must.Do(client.Call(t.Context(), jailapi.PostHeartbeat, "x", beat, new(any)))

	return f.scrapeWith("keel_cluster_paths_broken 1")
}
