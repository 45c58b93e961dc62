package appliance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/converge"
	"github.com/tlspu/keel/backends/appliance/notify"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/statefile"
)

// reportedFile is where keel spec check stores its reportedRecord between runs.
const reportedFile = "/var/lib/keel/spec/reported.json"

// A reportedRecord lists the findings that keel spec check has already sent a notification about, such as "locale.lang
// (drift)".
type reportedRecord struct {
	Findings []string `json:"findings"`
}

func reportedFormat() statefile.Format { return statefile.Format{Version: 1} }

type checkSettings struct {
	specSettings
	MetricsFile string        `flag:"metrics-file" usage:"file for node_exporter's textfile collector; skipped if its directory is missing"`
	LockTimeout time.Duration `flag:"lock-timeout" usage:"how long to wait for the host lock; 0 fails immediately"`
}

func checkCommand() plugin.Command {
	return plugin.Command{
		Name:    "spec check",
		Summary: "send an alert about new drift, and write metrics",
		Long: `Compare the host with its instance spec, as keel diff does, and send an alert
about the fields that have newly drifted or become unknown. The alert is sent to
the same channels that keel notify uses. The command also writes metrics for
node_exporter's textfile collector. keel-spec-check.timer runs it regularly.

Drift does not make this command fail. The exit code is 22 if no channel
accepted the alert. In that case, the next run sends the alert again.`,
		Example: `  # As root, with keel-spec-check.timer installed, check the host regularly
  systemctl enable --now keel-spec-check.timer

  # As root on an appliance with /etc/keel/instance.yaml, check once, and write
  # metrics to the existing directory /var/lib/node_exporter
  keel spec check --metrics-file /var/lib/node_exporter/keel.prom`,
		Settings: func() any {
			return &checkSettings{
				specSettings: defaultSpecSettings(),
				MetricsFile:  "/var/lib/prometheus/node-exporter/keel.prom",
				LockTimeout:  defaultLockTimeout,
			}
		},
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			return settings.(*checkSettings).run(ctx, env)
		},
	}
}

func (s *checkSettings) run(ctx context.Context, env plugin.Env) error {
	env.LockTimeout = s.LockTimeout

	findings, compareErr := s.compare(ctx, env)

	if err := ctx.Err(); err != nil {
		return err
	}

	files, err := host.OpenView(env.Root)
	if err != nil {
		return err
	}
	defer func() { _ = files.Close() }()

	var names []string
	for _, f := range findings {
		if f.Verdict == drift.Drift || f.Verdict == drift.Unreadable {
			names = append(names, fmt.Sprintf("%s (%s)", f.Path, f.Verdict))
		}
	}

	if compareErr != nil {
		names = append(names, "the spec (not compared)")
	}

	for _, name := range names {
		_, _ = fmt.Fprintln(env.Out, document.Printable(name))
	}

	metricsErr := s.writeMetrics(ctx, env, files, metrics(findings, compareErr == nil, env.Now()))
	return errors.Join(compareErr, metricsErr, reportOnce(ctx, env, files, names))
}

// compare returns the same findings as keel diff. It takes the host lock first, so that the half-finished changes of a
// running apply are not reported as drift.
func (s *checkSettings) compare(ctx context.Context, env plugin.Env) (findings drift.Report, err error) {
	unlock, err := converge.Lock(ctx, env)
	if err != nil {
		return nil, err
	}
	defer unlock()

	spec, err := readSpec(ctx, env, s.Spec)
	if err != nil {
		return nil, err
	}
	if spec == nil {
		return nil, report.Exitf(report.ExitUnreadable, "%s not found", s.Spec)
	}

	all, err := allDiffTargets(env, spec)
	errs := []error{err}

	for _, r := range drift.CheckAll(ctx, all, runtime.GOMAXPROCS(0)) {
		findings = append(findings, r.Before...)
		if r.Before == nil {
			errs = append(errs, r.Err)
		}
	}

	return findings, errors.Join(errs...)
}

// metrics returns the findings in Prometheus's text format.
func metrics(findings drift.Report, success bool, now time.Time) string {
	var b strings.Builder

	gauge := func(name, help string, samples map[string]int64) {
		fmt.Fprintf(&b, "# HELP %s %s\n# TYPE %[1]s gauge\n", name, help)
		for _, labels := range slices.Sorted(maps.Keys(samples)) {
			fmt.Fprintf(&b, "%s%s %d\n", name, labels, samples[labels])
		}
	}

	fields := map[string]int64{}
	for _, verdict := range []drift.Verdict{drift.Same, drift.Drift, drift.Unreadable} {
		fields[fmt.Sprintf("{status=%q}", verdict)] = int64(findings.Count(verdict))
	}

	succeeded := map[string]int64{"": 0}
	if success {
		succeeded[""] = 1
	}

	gauge("keel_spec_fields", "Declared fields of the instance spec, by the result of the last check.", fields)
	gauge("keel_spec_check_success", "Whether the last check could compare the host with its spec.", succeeded)
	gauge("keel_spec_check_timestamp_seconds", "When the last check ran.", map[string]int64{"": now.Unix()})

	return b.String()
}

func (s *checkSettings) writeMetrics(ctx context.Context, env plugin.Env, files *host.View, text string) error {
	if _, err := files.Stat(path.Dir(s.MetricsFile)); s.MetricsFile == "" || host.IsMissing(err) {
		return nil
	}

	if err := converge.WriteMetrics(ctx, env.Root, s.MetricsFile, text); err != nil {
		return report.Exitf(report.ExitOutput, "%w", err)
	}

	return nil
}

// reportOnce notifies the user of findings that no earlier run has reported. Once all findings are resolved, it sends a
// recovery message. Messages name the fields, but never contain their values. If sending fails, the findings are not
// recorded as reported, so the next run tries again.
func reportOnce(ctx context.Context, env plugin.Env, files *host.View, findings []string) error {
	var reported reportedRecord

	err := reportedFormat().Load(files, reportedFile, &reported)
	if err != nil && !statefile.IsMissing(err) && !statefile.IsCorrupt(err) {
		return err
	}

	if slices.Equal(findings, reported.Findings) {
		return nil
	}

	fresh := slices.DeleteFunc(slices.Clone(findings), func(name string) bool {
		return slices.Contains(reported.Findings, name)
	})

	alert := notifySettings{
		Level: "warn",
		Check: "drift",
		Name:  handler.Listed(fresh),
		File:  path.Join(env.Root, notify.SettingsFile),
	}

	if len(findings) == 0 {
		alert.Level = "recovery"
	}

	if _, err := files.Stat(notify.SettingsFile); host.IsMissing(err) {
		warn(env, "monitor.notify", "no channel is set up, so nobody is notified: declare a channel, "+
			"enable monitor and run keel spec apply --system-only")
		return nil
	}

	if len(fresh) > 0 || len(findings) == 0 {
		if err := alert.run(ctx, env); err != nil {
			return err
		}
	}

	return converge.SaveRecord(ctx, env.Root, reportedFormat(), reportedFile, reportedRecord{Findings: findings})
}
