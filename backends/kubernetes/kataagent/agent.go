package kataagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/backends/kubernetes/internal/cri"
	"github.com/tlspu/keel/backends/kubernetes/internal/katasource"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

const (
	// checkInterval is the longest time between two checks of the file.
	checkInterval = 30 * time.Second
	// lockTimeout is the maximum wait for another agent on the same node.
	lockTimeout = 5 * time.Minute
	// runTimeout bounds one run, including the lock wait and a restart.
	runTimeout = 15 * time.Minute
	// flushTimeout limits how long the agent sends its remaining Events and its rollout report at shutdown.
	flushTimeout = 3 * time.Second
	// rolloutPoll is how often the loop wakes up to advance a rollout, while the node takes part in one.
	rolloutPoll = 2 * time.Second
	// component is the name under which the agent reports Events.
	component = "keel-kata-agent"
)

// Reasons of Events about the Node. reasonNote warns of a problem that does not fail the run, such as a stopped
// service.
const (
	reasonChanged   = "KataConfigChanged"
	reasonFailed    = "KataConfigFailed"
	reasonRecovered = "KataConfigRecovered"
	reasonNote      = "KataConfigNote"
	reasonIgnored   = kata.NotManagedByK0s
)

// agent writes the containerd drop-in (a configuration file for Kata Containers) on one node, and keeps it up to date.
type agent struct {
	settings settings
	env      plugin.Env
	log      *slog.Logger
	api      *cachedAPI
	run      command.Runner // runs commands on the host
	events   *kubeclient.EventRecorder
	metrics  *metrics
	stager   *stager // nil in a dry run and with --once
	health   daemon.Health
	loop     drift.Loop
	item     drift.Item // the loop's only item
	watch    host.Watch
	touched  atomic.Bool // set when inotify reports a possible change

	tree    *host.Tree         // the host's /etc/k0s; nil if the current run could not open it
	current *target            // the target of the current run; nil if tree is nil
	lastErr string             // error of the last run; empty after a success
	plan    []string           // the plan of the last dry run
	ignored bool               // whether k0s ignored the file in the last run
	changes drift.BackoffState // backoff for repeated drift corrections
}

func newAgent(env plugin.Env, s settings, run command.Runner) (*agent, error) {
	if err := s.validate(); err != nil {
		return nil, err
	}

	if env.UID != 0 && !s.DryRun {
		return nil, &report.ExitError{
			Code: report.ExitNeedsRoot,
			Err:  errors.New("restarting a host service requires uid 0: run keel as root, or preview with --dry-run"),
		}
	}

	poll := time.Duration(max(s.Poll, 1)) * time.Second
	api, err := connect(s.Kubeconfig, s.NodeName, env.Version, poll, env.Now, env.Log)
	if err != nil {
		return nil, &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	if err := api.client.CheckNode(s.NodeName); err != nil {
		return nil, &report.ExitError{Code: report.ExitInvalid, Err: err}
	}

	a := &agent{
		settings: s,
		env:      env,
		log:      env.Log.With("target", path),
		api:      api,
		run:      run,
		metrics:  newMetrics(),
	}

	source := corev1.EventSource{Component: component, Host: s.NodeName}
	a.events = kubeclient.NewEventRecorder(api.client, source, func(kubeclient.Outcome) {})

	a.loop = drift.Loop{
		Refresh:  a.refresh,
		Wakeups:  api.woken,
		Deadline: runTimeout,
		Done:     a.report,
		Now:      env.Now,
		Options:  drift.Options{DryRun: s.DryRun, Lock: a.lock, Hook: a.hook},
	}

	a.watch.Wake = func() {
		a.touched.Store(true)
		a.loop.Wake()
	}

	a.loop.Schedule.Backoff = drift.Backoff{Min: time.Second, Max: checkInterval, Reset: checkInterval}
	a.item = drift.Item{ID: path, Interval: min(poll, checkInterval), Target: a.target}
	a.loop.Schedule.Put(a.item, env.Now(), 0)

	return a, nil
}

// start reconciles until ctx is cancelled, or a single time with --once.
func (a *agent) start(ctx context.Context) (err error) {
	// eventsCtx outlives ctx, so that the Events of the last run are still sent during shutdown.
	eventsCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	running.Go(func() { a.events.Run(eventsCtx) })

	if !a.settings.DryRun && !a.settings.Once {
		a.startStager(eventsCtx)
	}

	defer func() {
		flushCtx, cancel := context.WithTimeout(eventsCtx, flushTimeout)
		defer cancel()

		if err := a.events.Flush(flushCtx); err != nil {
			a.log.Warn("failed to flush Events", "err", report.OneLine(err))
		}

		if err := a.stager.flush(flushCtx); err != nil {
			a.log.Warn("failed to report on the rollout", "err", report.OneLine(err))
		}

		stop()
		running.Wait()
		a.stager.close()
		a.api.client.Wait()
		a.watch.Close()
		a.close()
	}()

	a.loop.Done = func(res drift.Result) {
		a.report(res)

		if a.current == nil || a.settings.DryRun {
			return
		}

		a.recordRollout(res)

		if err := a.current.publishResult(ctx, res.Err); err != nil && !errors.Is(err, errConflict) {
			a.log.Warn("failed to publish the result on the Node", "err", err)
		}
	}

	if a.settings.Once {
		return a.once(ctx)
	}

	return a.serve(ctx)
}

// startStager sets up the code that installs a KataConfig with spec.rollout under health checks
// (the stager), and hooks it into the agent's loop. It also loads any rollout state that an earlier
// agent left on the host, so that an interrupted update resumes.
func (a *agent) startStager(ctx context.Context) {
	env := a.env
	env.Root = a.settings.SystemRoot
	env.Run = a.run
	env.Note = func(_, message string) { a.note(message) }

	a.stager = &stager{
		env:      env,
		api:      a.api,
		window:   a.settings.StabilityWindow,
		check:    a.checkVersion,
		lifetime: ctx,
		committed: func(restarts int) {
			a.metrics.recordWrite(false)
			a.metrics.restarts.Add(float64(restarts))
			a.event(corev1.EventTypeNormal, reasonChanged, "committed new content in "+path)
		},
	}

	a.loop.Exclusive = func(ctx context.Context) {
		if a.stager.advance(ctx) {
			a.loop.Schedule.Request(path, a.env.Now())
		}
	}

	if a.stager.hasRecords() {
		if err := a.stager.open(); err != nil {
			a.log.Error("failed to load the records of a rollout", "err", err)
		}
	}
}

// checkVersion returns an error for content that the node's containerd cannot use.
func (a *agent) checkVersion(content []byte) error {
	tree, err := host.OpenDirectory(a.settings.HostRoot, directory)
	if err != nil {
		return err
	}
	defer tree.Close() //nolint:errcheck // only read

	return katasource.CheckVersion(content, a.containerd().major(tree))
}

func (a *agent) containerd() containerd {
	return containerd{reported: a.api.runtimeVersion, serves: cri.Runtime{Root: a.settings.SystemRoot}.Serves}
}

// recordRollout tells the controller whether the service that uses the containerd drop-in still
// works after an update, according to the reconcile result res. It also makes the agent's loop poll
// while a rollout is configured, and stops the polling otherwise.
func (a *agent) recordRollout(res drift.Result) {
	r := a.current.rollout
	if r == nil || a.stager == nil {
		a.loop.Poll = 0
		return
	}

	a.loop.Poll = rolloutPoll

	// Report only a success or a failed service. Other errors, such as an API server outage or a conflicting write to
	// the Node, say nothing about the content.
	if res.Err == nil || errors.As(res.Err, new(*systemd.UnitError)) {
		a.stager.updates.RecordRun(r.name, r.Selection, report.OneLine(res.Err))
	}
}

// serve runs the loop, and the metrics and health endpoints, until ctx is done.
func (a *agent) serve(ctx context.Context) error {
	a.health.Heartbeat(a.env.Now(), runTimeout+checkInterval)

	metricsHandler := daemon.MetricsHandler(a.metrics.registry, a.env.Log)
	healthHandler := a.health.Handler(a.env.Now)

	server, err := daemon.Monitor(ctx, a.settings.metricsAddr(), a.settings.HealthAddr,
		metricsHandler, healthHandler, a.env.Log)
	if err != nil {
		return err
	}

	if err := server.SetMaxConnections(a.settings.MaxConnections); err != nil {
		server.Close()
		return err
	}

	return server.Run(ctx, func(ctx context.Context) error {
		a.api.watchNode(ctx)
		a.log.Info("agent started", "node", a.settings.NodeName, "dry-run", a.settings.DryRun)

		if err := a.loop.Run(ctx); ctx.Err() == nil {
			return err
		}

		a.log.Info("agent stopped")
		return nil
	})
}

// once reconciles once and prints the result.
func (a *agent) once(ctx context.Context) error {
	results := report.Results{Out: a.env.Out, DryRun: a.settings.DryRun}
	onDone := a.loop.Done

	a.loop.Done = func(res drift.Result) {
		onDone(res)
		results.Add(res)
	}

	a.loop.Pass(ctx)

	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case results.Count(report.Failed) > 0:
		return &report.ExitError{Code: results.Code(), Err: errors.New("the run failed")}
	}

	return nil
}

// refresh schedules a reconcile if the desired containerd drop-in has changed, or if someone has
// touched the file. New content is applied at once. Repeated repairs of the file are delayed more
// and more, because each write makes k0s restart containerd.
func (a *agent) refresh(context.Context) error {
	now := a.env.Now()
	a.health.Heartbeat(now, runTimeout+checkInterval)

	if a.api.dirty.Swap(false) {
		a.loop.Schedule.Request(path, now)
	}
	if a.touched.Swap(false) && a.lastErr == "" { // after a failure, keep the backoff of the retry
		a.loop.Schedule.Put(a.item, now, max(a.changes.Until.Sub(now), 0))
	}

	return nil
}

func (a *agent) close() {
	if a.tree != nil {
		_ = a.tree.Close() // all writes are already synced, so an error loses nothing
	}
}

// target returns the drift.Target that compares and corrects the containerd drop-in in the next
// reconcile. It reopens /etc/k0s each time, because the directory may have been replaced.
func (a *agent) target() drift.Target {
	a.close()

	tree, err := host.OpenDirectory(a.settings.HostRoot, directory)
	if err != nil {
		a.tree = nil
		a.current = nil
		return drift.Refused(path, fmt.Errorf("%w: does k0s run on this node?", err))
	}

	a.tree = tree.WithNotes(a.note)

	if err := a.watch.Next(&tree.View, ".", filepath.Dir(name)); err != nil {
		a.log.Debug("inotify unavailable; falling back to polling", "err", err)
	}

	a.current = &target{
		tree:     a.tree,
		server:   a.api,
		run:      a.run,
		uid:      a.env.UID,
		gid:      os.Getegid(),
		metrics:  a.metrics,
		note:     a.note,
		verifier: systemd.Verifier{Window: a.settings.StabilityWindow, Interrupt: a.yieldToCorrection},
		bootID:   a.api.bootID(),

		containerd: a.containerd(),
	}

	if a.stager != nil {
		a.current.stage = a.stager.stage
	}

	return a.current
}

// yieldToCorrection returns a *drift.Wait once the desired state has changed. That error aborts the wait for a
// restarted service, so that the agent can apply a fix at once, without waiting for the broken content to time out.
func (a *agent) yieldToCorrection() error {
	if !a.api.dirty.Load() {
		return nil
	}
	return &drift.Wait{Until: a.env.Now(), Reason: "the configuration has changed"}
}

// lock locks /etc/k0s against other agents on this node, and returns the function that unlocks it. It waits for at most
// lockTimeout.
func (a *agent) lock(ctx context.Context) (func(), error) {
	lockCtx, cancel := context.WithTimeout(ctx, lockTimeout)
	defer cancel()

	unlock, err := a.tree.LockDirectory(lockCtx)
	if errors.As(err, new(*host.LockedError)) && ctx.Err() == nil {
		return nil, fmt.Errorf("%w: another agent is running on this node, so remove one of their DaemonSets", err)
	}

	if err != nil {
		return nil, err
	}

	// Remove the temporary files that a killed agent may have left behind.
	if err := a.tree.Sweep("temporary", host.Refuse); err != nil {
		unlock()
		return nil, inDirectory(err)
	}

	return unlock, nil
}

func (a *agent) note(message string) {
	a.log.Warn("reconcile warning", "note", message)
	a.event(corev1.EventTypeWarning, reasonNote, message)
}

// event emits an Event about the Node, except in a dry run.
func (a *agent) event(kind, reason, message string) {
	if a.settings.DryRun {
		return
	}

	a.events.Event(a.api.nodeReference(), kind, reason, message)
}

// hook logs each step that changes something, and emits an Event for it. The engine calls hook before a step, with a
// nil outcome, and again afterwards. A service restart is reported beforehand, because the restart may kill this agent.
func (a *agent) hook(_ context.Context, _ int, s drift.Step, o *drift.Outcome) error {
	restarts := slices.ContainsFunc(s.Writes, func(p drift.Path) bool { return p.String() == restart.Field })
	switch {
	case o == nil && restarts:
		a.log.Info("restarting the service, which may kill this agent", "step", s.Text)
		a.event(corev1.EventTypeNormal, reasonChanged, s.Text)
	case o != nil && o.Changed && !restarts:
		a.log.Info("changed", "step", s.Text)
		a.event(corev1.EventTypeNormal, reasonChanged, s.Text)
	}

	return nil
}

// report records the result of a run in the log, the Events, the metrics and the readiness endpoint. If consecutive
// runs fail with the same error, only the first one produces a warning and an Event.
func (a *agent) report(res drift.Result) {
	message := report.OneLine(res.Err)
	log := a.log.With("changed", res.Changed, "took", res.Took)

	backoff := a.loop.Schedule.Backoff
	if res.Changed {
		a.changes = backoff.Started(a.changes, a.env.Now())
	} else {
		a.changes = backoff.Seen(a.changes, true, a.env.Now())
	}

	switch {
	case errors.Is(res.Err, context.Canceled):
		log.Info("run cancelled; it resumes when the agent restarts")
		return
	case errors.As(res.Err, new(*drift.Wait)):
		log.Info("run interrupted by a configuration change")
		return
	case res.Err != nil:
		a.metrics.errors.Inc()
		if message != a.lastErr {
			log.Warn("run failed", "err", message)
			a.event(corev1.EventTypeWarning, reasonFailed, message)
		}
	default:
		if !a.settings.DryRun {
			a.metrics.synced.Set(float64(a.env.Now().Unix()))
		}

		a.warnIfIgnored()

		if a.lastErr != "" {
			log.Info("recovered")
			a.event(corev1.EventTypeNormal, reasonRecovered, "recovered")
		}
	}

	if a.settings.DryRun {
		a.logPlan(res.Steps)
	}

	log.Debug("run done", "err", message)
	a.lastErr = message
	a.health.SetReady(res.Err == nil, res.Err)
}

// logPlan logs the steps of a dry run if they differ from those of the previous run.
func (a *agent) logPlan(steps []drift.Outcome) {
	var plan []string
	for _, o := range steps {
		if o.Step.Do != nil {
			plan = append(plan, o.Step.Text)
		}
	}

	if !slices.Equal(plan, a.plan) {
		for _, text := range plan {
			a.log.Info("dry run: skipped step", "step", text)
		}
	}

	a.plan = plan
}

// warnIfIgnored warns if k0s does not import the drop-in, unless the previous check has already warned about that.
func (a *agent) warnIfIgnored() {
	if a.current == nil {
		return
	}

	failure, ignored := a.current.importFailure()
	if ignored && !a.ignored {
		a.log.Warn(reasonIgnored, "note", failure.Message)
		a.event(corev1.EventTypeWarning, reasonIgnored, failure.Message)
	}

	a.ignored = ignored
}
