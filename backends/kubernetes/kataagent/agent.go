package kataagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/restart"
)

const (
	// lookTime is the maximum time between two looks at the file.
	lookTime = 30 * time.Second
	// lockTime is the maximum wait for another agent on the same node.
	lockTime = 5 * time.Minute
	// runTime limits one run, with the wait for the lock and a restart.
	runTime = 15 * time.Minute
	// endTime limits the sending of Events at the end.
	endTime = 3 * time.Second
	// component is the reporting component of Events.
	component = "keel-kata-agent"
)

// Reasons of Events about the Node.
const (
	reasonChanged   = "KataConfigChanged"
	reasonFailed    = "KataConfigFailed"
	reasonRecovered = "KataConfigRecovered"
	reasonNote      = "KataConfigNote"
	reasonIgnored   = "NotManagedByK0s"
)

// An agent delivers the file to one node.
type agent struct {
	settings settings
	env      plugin.Env
	log      *slog.Logger
	remote   *remote
	run      command.Runner // on the host
	events   *kubeclient.EventRecorder
	metrics  *metrics
	health   daemon.Health
	loop     drift.Loop
	item     drift.Item // the only one of loop
	watch    host.Watch
	touched  atomic.Bool // set by watch: somebody may have changed the file

	tree    *host.Tree         // of the current run; nil: could not be opened
	said    string             // error of the last run
	would   []string           // steps that the last dry run did not take
	ignored bool               // whether k0s ignored the file in the last run
	changes drift.BackoffState // delays the next change after an event
}

func newAgent(env plugin.Env, s settings, run command.Runner) (*agent, error) {
	if err := s.check(); err != nil {
		return nil, err
	}
	if env.UID != 0 && !s.DryRun {
		return nil, &report.ExitError{Code: report.ExitNeedsRoot, Err: errors.New("restarting a service of the host needs uid 0: run keel as root, or look with --dry-run")}
	}
	poll := time.Duration(max(s.Poll, 1)) * time.Second
	remote, err := connect(s.Kubeconfig, s.NodeName, env.Version, poll, env.Now, env.Log)
	if err != nil {
		return nil, &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}
	if err := remote.client.CheckNode(s.NodeName); err != nil {
		return nil, &report.ExitError{Code: report.ExitInvalid, Err: err}
	}
	a := &agent{settings: s, env: env, log: env.Log.With("target", path), remote: remote, run: run, metrics: newMetrics()}
	a.events = kubeclient.NewEventRecorder(remote.client, corev1.EventSource{Component: component, Host: s.NodeName}, func(kubeclient.Outcome) {})
	a.loop = drift.Loop{
		Refresh: a.refresh, Wakeups: remote.woken, Deadline: runTime, Done: a.report, Now: env.Now,
		Options: drift.Options{DryRun: s.DryRun, Lock: a.lock, Hook: a.hook},
	}
	a.watch.Wake = func() {
		a.touched.Store(true)
		a.loop.Wake()
	}
	a.loop.Schedule.Backoff = drift.Backoff{Min: time.Second, Max: lookTime, Reset: lookTime}
	a.item = drift.Item{ID: path, Interval: min(poll, lookTime), Target: a.target}
	a.loop.Schedule.Put(a.item, env.Now(), 0)
	return a, nil
}

// manage makes runs until ctx ends, or one.
func (a *agent) manage(ctx context.Context) (err error) {
	sending, stop := context.WithCancel(context.WithoutCancel(ctx)) // Events of the last run are still sent
	var running sync.WaitGroup
	running.Go(func() { a.events.Run(sending) })
	defer func() {
		ending, cancel := context.WithTimeout(sending, endTime)
		defer cancel()
		if err := a.events.Flush(ending); err != nil {
			a.log.Warn("some Events are lost", "err", report.OneLine(err))
		}
		stop()
		running.Wait()
		a.remote.client.Wait()
		a.watch.Close()
		a.close()
	}()
	if a.settings.Oneshot {
		return a.once(ctx)
	}
	a.health.Heartbeat(a.env.Now(), runTime+lookTime)
	server, err := a.listen(ctx)
	if err != nil {
		return err
	}
	following, end := context.WithCancel(ctx)
	defer end()
	served := make(chan error, 1)
	go func() {
		served <- server.Serve(following)
		end() // do not run without probes
	}()
	a.remote.start(following)
	a.log.Info("agent started", "node", a.settings.NodeName, "dry-run", a.settings.DryRun)
	err = a.loop.Run(following)
	end()
	if ctx.Err() != nil {
		a.log.Info("agent ended")
		err = nil
	}
	return errors.Join(err, <-served)
}

// listen opens the addresses of metrics and probes.
func (a *agent) listen(ctx context.Context) (*daemon.Server, error) {
	server := daemon.New(a.env.Log)
	err := server.Listen(ctx, "metrics-port", a.settings.metricsAddr(), a.metrics.handler(a.env.Log))
	if err == nil {
		err = server.Listen(ctx, "health-addr", a.settings.HealthAddr, a.health.Handler(a.env.Now))
	}
	if err == nil {
		return server, nil
	}
	server.Close()
	if errors.Is(err, daemon.ErrAddress) {
		err = &report.ExitError{Code: report.ExitInvalid, Err: err}
	}
	return nil, err
}

// once makes one run and prints its result.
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

// refresh makes the run due if something else must be delivered, or if somebody may have
// changed the file. Then it can be later: k0s restarts containerd for each change, and
// another program may always change the file back.
func (a *agent) refresh(context.Context) error {
	now := a.env.Now()
	a.health.Heartbeat(now, runTime+lookTime)
	if a.remote.changed() {
		a.loop.Schedule.Request(path, now)
	}
	if a.touched.Swap(false) && a.said == "" { // a failed run has its own back-off
		a.loop.Schedule.Put(a.item, now, max(a.changes.Until.Sub(now), 0))
	}
	return nil
}

func (a *agent) close() {
	if a.tree != nil {
		_ = a.tree.Close() // writes were synced
	}
}

// target opens the directory again for each run: it may have been replaced.
func (a *agent) target() drift.Target {
	a.close()
	tree, err := host.OpenDirectory(a.settings.HostRoot, directory)
	if err != nil {
		a.tree = nil
		return drift.Refused(path, fmt.Errorf("%w: does k0s run on this node?", err))
	}
	a.tree = tree.WithNotes(a.note)
	if err := a.watch.Next(&tree.View, ".", filepath.Dir(name)); err != nil {
		a.log.Debug("a change by hand is found at the next interval", "err", err)
	}
	return &target{tree: a.tree, server: a.remote, run: a.run, uid: a.env.UID, gid: os.Getegid(), metrics: a.metrics, note: a.note}
}

// lock keeps other agents on this node away.
func (a *agent) lock(ctx context.Context) (func(), error) {
	waiting, cancel := context.WithTimeout(ctx, lockTime)
	defer cancel()
	unlock, err := a.tree.LockDirectory(waiting)
	if held := (*host.LockedError)(nil); errors.As(err, &held) && ctx.Err() == nil {
		return nil, fmt.Errorf("%w: another agent works on this node, so remove one of their DaemonSets", err)
	}
	if err != nil {
		return nil, err
	}
	if err := a.tree.Sweep("temporary", host.Refuse); err != nil { // of a killed agent
		unlock()
		return nil, inDirectory(err)
	}
	return unlock, nil
}

func (a *agent) note(sentence string) {
	a.log.Warn("note on a target", "note", sentence)
	a.event(corev1.EventTypeWarning, reasonNote, sentence)
}

// event emits an Event about the Node.
func (a *agent) event(kind, reason, message string) {
	if a.settings.DryRun {
		return
	}
	a.remote.mu.Lock()
	uid := a.remote.uid
	a.remote.mu.Unlock()
	a.events.Event(corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: a.settings.NodeName, UID: uid}, kind, reason, message)
}

// hook reports each step as it happens: the restart may end this agent.
func (a *agent) hook(_ context.Context, _ int, s drift.Step, o *drift.Outcome) error {
	restarts := slices.ContainsFunc(s.Writes, func(p drift.Path) bool { return p.String() == restart.Field })
	switch {
	case o == nil && restarts:
		a.log.Info("restarting the service, which may end this agent", "step", s.Text)
		a.event(corev1.EventTypeNormal, reasonChanged, s.Text)
	case o != nil && o.Changed && !restarts:
		a.log.Info("changed", "step", s.Text)
		a.event(corev1.EventTypeNormal, reasonChanged, s.Text)
	}
	return nil
}

// report reports the result of a run. It repeats an error only if it is another one.
func (a *agent) report(res drift.Result) {
	said := report.OneLine(res.Err)
	log := a.log.With("changed", res.Changed, "took", res.Took)
	if pace := a.loop.Schedule.Backoff; res.Changed {
		a.changes = pace.Started(a.changes, a.env.Now())
	} else {
		a.changes = pace.Seen(a.changes, true, a.env.Now())
	}
	switch {
	case errors.Is(res.Err, context.Canceled):
		log.Info("run stopped; the next agent continues")
		return
	case res.Err != nil:
		a.metrics.errors.Inc()
		if said != a.said {
			log.Error("run failed", "err", said)
			a.event(corev1.EventTypeWarning, reasonFailed, said)
		}
	default:
		if !a.settings.DryRun {
			a.metrics.synced.Set(float64(a.env.Now().Unix()))
		}
		a.look()
		if a.said != "" {
			log.Info("recovered")
			a.event(corev1.EventTypeNormal, reasonRecovered, "recovered")
		}
	}
	if a.settings.DryRun {
		a.rehearsed(res.Steps)
	}
	log.Debug("run done", "err", said)
	a.said = said
	a.health.SetReady(res.Err == nil, res.Err)
}

// rehearsed logs the steps that a dry run did not take, unless the last one had the same.
func (a *agent) rehearsed(steps []drift.Outcome) {
	var would []string
	for _, o := range steps {
		if o.Step.Do != nil {
			would = append(would, o.Step.Text)
		}
	}
	if !slices.Equal(would, a.would) {
		for _, text := range would {
			a.log.Info("run would take a step", "step", text)
		}
	}
	a.would = would
}

// look warns if k0s ignores the delivered file.
func (a *agent) look() {
	there, err := readFile(a.tree)
	is := false
	if err == nil && there.there {
		is, err = ignored(a.tree)
	}
	if err != nil {
		a.log.Warn("cannot see whether k0s reads the file", "err", err)
		return
	}
	if is && !a.ignored {
		const why = "k0s ignores the file, because " + directory + "/containerd.toml has no line \"# k0s_managed=true\": remove that file, or import " + path + " there"
		a.log.Warn(reasonIgnored, "note", why)
		a.event(corev1.EventTypeWarning, reasonIgnored, why)
	}
	a.ignored = is
}

// metricsAddr returns the address for /metrics.
func (s settings) metricsAddr() string {
	if s.MetricsPort == 0 {
		return "0"
	}
	return net.JoinHostPort("", strconv.Itoa(s.MetricsPort))
}
