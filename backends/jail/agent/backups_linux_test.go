package agent

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/test/support/parts"
)

// The clock of promtool begins at 0.
func TestBackupMetrics_fireTheirAlerts(t *testing.T) {
	parts.Need(t, "prometheus")

	h := testHostIn(t, t.TempDir())

	registry := prometheus.NewRegistry()
	registry.MustRegister(newBackupMetrics(func() map[string]jailapi.BackupStatus {
		return map[string]jailapi.BackupStatus{"data": {Due: time.Unix(3600, 0), VerifyDue: time.Unix(3600, 0)}}
	}))

	registry.MustRegister(newDiskMetrics(t.Context(), func(context.Context) (jailapi.Disk, error) {
		return jailapi.Disk{Size: 40 << 30, Free: 3 << 30}, nil
	}))

	families, err := registry.Gather()
	h.must(err)

	var series []string
	for _, family := range families {
		value := family.GetMetric()[0].GetGauge().GetValue()
		series = append(series, fmt.Sprintf(`{series: %s, values: %.0fx240}`, family.GetName(), value))
	}

	rules, err := filepath.Abs("../../../deploy/freebsd/alerts.yaml")
	h.must(err)

	_, err = os.ReadFile(rules) // so that a change invalidates the cached result
	h.must(err)

	const test = `{rule_files: [%q], tests: [{interval: 1m, input_series: [%s], promql_expr_test: [
  {expr: 'count(ALERTS{alertname="KeelDiskLow"})', eval_time: 20m, exp_samples: [{value: 1}]},
  {expr: 'count(ALERTS{alertname=~"KeelBackup.*"})', eval_time: 2h59m},
  {expr: 'count(ALERTS{alertname=~"KeelBackup.*"})', eval_time: 3h17m, exp_samples: [{value: 2}]}]}]}`

	file := t.TempDir() + "/test.yaml"
	h.must(os.WriteFile(file, fmt.Appendf(nil, test, rules, strings.Join(series, ", ")), 0o600))

	promtool := exec.CommandContext(t.Context(), parts.Dir("prometheus")+"/usr/bin/promtool", "test", "rules", file)
	if out, err := promtool.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
