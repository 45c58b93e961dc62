package observability

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/parts"
)

// prometheus is the URL of a server's API.
type prometheus string

func (f *fleet) startPrometheus(t *testing.T) prometheus {
	var jobs []object
	for job, targets := range f.targets {
		jobs = append(jobs, object{"job_name": job, "static_configs": []object{{"targets": targets}}})
	}
	config, _ := json.Marshal(object{
		"global":         object{"scrape_interval": "2s", "evaluation_interval": "2s"},
		"rule_files":     []string{f.repo + "/deploy/kubernetes/monitoring/*.yaml", f.repo + "/deploy/freebsd/alerts.yaml"},
		"scrape_configs": jobs,
	})
	if err := os.WriteFile(f.dir+"/prometheus.yaml", config, 0o600); err != nil {
		t.Fatal(err)
	}
	address := freeAddress(t)
	// The lookback lets the test evaluate a rule in the future.
	f.start(t, parts.Dir("prometheus")+"/usr/bin/prometheus --config.file=prometheus.yaml --storage.tsdb.path=tsdb --query.lookback-delta=2d --web.listen-address="+address).await(t, "(Server is ready)")
	return prometheus("http://" + address + "/api/v1/")
}

func (p prometheus) hasResult(t *testing.T, query string, at time.Time) bool {
	t.Helper()
	var response struct{ Data struct{ Result []any } }
	request(t, http.MethodGet, string(p)+"query?"+url.Values{"query": {query}, "time": {at.Format(time.RFC3339)}}.Encode(), nil, &response)
	return len(response.Data.Result) > 0
}

func (p prometheus) await(t *testing.T, query string) {
	t.Helper()
	await.Until(t, query+" has a result", func() bool { return p.hasResult(t, query, time.Now()) })
}

func (f *fleet) testPrometheus(t *testing.T) {
	p := f.startPrometheus(t)
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	data, err := os.ReadFile(f.repo + "/deploy/grafana/keel.json")
	if err = errors.Join(err, json.Unmarshal(data, &dashboard)); err != nil {
		t.Fatal(err)
	}
	conditions := map[string]string{"Node agents": " == 6", "Failing results": " == 1", "Control plane leaders": " == 1"}
	for _, panel := range dashboard.Panels {
		if panel.Title == "Next certificate expiry" {
			continue // needs a real nginx: see TestIngress in test/jails
		}
		for _, target := range panel.Targets {
			p.await(t, "("+strings.ReplaceAll(target.Expr, "$__rate_interval", "1m")+")"+conditions[panel.Title])
		}
		delete(conditions, panel.Title)
	}
	if len(conditions) > 0 {
		t.Errorf("missing panels: %v", conditions)
	}

	// A scratch directory has no systemd for the watchdog, so this rollout halts.
	f.sh(t, `echo '{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: halts}, spec: {type: file, params: {path: /x, content: x}, rollout: {}}}' | sed '1i---' | kubectl apply -f -`)
	for _, alert := range []string{`"KeelNodeConfigFailing", nodeconfig="motd"`, `"KeelIngressFailing"`, `"KeelRolloutHalted", nodeconfig="halts"`} {
		p.await(t, "ALERTS{alertname="+alert+"}")
	}
	f.sh(t, "kubectl delete nodeconfig halts")

	if rule := p.rules(t)["KeelRolloutWaiting"]; p.hasResult(t, rule, time.Now()) || !p.hasResult(t, rule, time.Now().Add(25*time.Hour)) {
		t.Error("KeelRolloutWaiting must fire once a pause has lasted a day, and not before")
	}
}

// rules returns the query of each alert, and checks that all of them can be evaluated.
func (p prometheus) rules(t *testing.T) map[string]string {
	var response struct {
		Data struct {
			Groups []struct {
				Rules []struct{ Name, Query, LastError string }
			}
		}
	}
	request(t, http.MethodGet, string(p)+"rules", nil, &response)
	queries := map[string]string{}
	for _, group := range response.Data.Groups {
		for _, rule := range group.Rules {
			if queries[rule.Name] = rule.Query; rule.LastError != "" {
				t.Errorf("%s: %s", rule.Name, rule.LastError)
			}
		}
	}
	return queries
}
