// Package nodeagent is the agent of one node. It has a source of NodeConfigs (a directory of
// files, or an API server) and a schedule for reconciling them. It reports in its log,
// statuses, Events and metrics.
package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tlspu/keel/backends/kubernetes/nodeagent/metrics"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig/facts"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// An agent manages a machine according to NodeConfigs. Its state belongs to the loop's
// goroutine.
type agent struct {
	settings settings
	env      plugin.Env
	machine  *nodeconfig.Host
	source   source
	woken    <-chan struct{} // has an element if the source has changed; nil: the source is polled
	reports  reports         // nil in a dry run
	events   events          // nil: no Events
	metrics  *metrics.Metrics
	health   daemon.Health
	ends     []func(context.Context) error // called by close before the machine is closed

	facts     *facts.Facts // nil until they were collected
	collected time.Time    // when facts were last collected; zero: they are due
	unknown   error        // error of the last collection of facts

	loop    drift.Loop
	entries map[string]*entry          // by target ID
	readers map[string]map[string]bool // IDs of NodeConfigs that reference a ConfigMap or Secret, by its title
	rewatch bool                       // readers differs from what the source watches

	looked    bool            // the source was read once
	began     bool            // enough is known to run NodeConfigs
	blind     error           // error of the last read of the source
	unreached error           // error of opening the machine's root
	unswept   bool            // statuses of deleted NodeConfigs may exist
	unseen    map[string]bool // names from account
	running   string          // target ID, for notes
	queue     int             // targets left in the current pass
	results   report.Results  // of a single pass
}

// newAgent opens everything the agent needs. In a dry run it changes nothing.
func newAgent(ctx context.Context, env plugin.Env, s settings) (*agent, error) {
	if err := s.complete(); err != nil {
		return nil, err
	}
	if err := mayChange(env, s); err != nil {
		return nil, err
	}
	env.LockTimeout = s.LockTimeout
	a := &agent{
		results:  report.Results{Out: env.Out, DryRun: s.DryRun},
		settings: s, env: env, entries: map[string]*entry{}, readers: map[string]map[string]bool{},
		metrics: metrics.New(env.Version, env.Handlers.Names()),
	}
	a.env.Note = a.note
	open := a.openDirectory
	if s.Source == sourceKube {
		open = a.openCluster
	}
	if err := open(ctx); err != nil {
		return nil, errors.Join(err, a.close(ctx))
	}
	return a, nil
}

// openDirectory makes a directory the source of NodeConfigs.
func (a *agent) openDirectory(ctx context.Context) (err error) {
	s := a.settings
	if _, err := list(ctx, s.ConfigDir); err != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: fmt.Errorf("config-dir %s: %w", s.ConfigDir, localfile.Cause(err))}
	}
	if err = a.openMachine(ctx); err != nil {
		return err
	}
	a.source = &directory{dir: s.ConfigDir, facts: s.Facts, handlers: a.env.Handlers, now: a.env.Now, log: a.env.Log}
	if a.collect(ctx); a.unknown != nil || s.DryRun {
		return a.unknown
	}
	statuses, err := openStatuses(s.StateDir, s.ConfigDir, a.env.Log)
	if err == nil {
		a.reports = statuses
		a.ends = append(a.ends, statuses.close)
	}
	return err
}

// run runs the agent as its settings say.
func (a *agent) run(ctx context.Context) error {
	if a.settings.Once {
		return a.once(ctx)
	}
	server, err := a.listen(ctx)
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	served := make(chan error, 1)
	go func() {
		served <- server.Serve(running)
		stop() // do not run without probes
	}()
	err = a.manage(running)
	stop()
	return errors.Join(err, <-served)
}

// listen opens the addresses of metrics and probes.
func (a *agent) listen(ctx context.Context) (*daemon.Server, error) {
	a.health.Heartbeat(a.env.Now(), runTimeout+endTime) // the loop begins soon
	s := a.settings
	server, err := daemon.Monitor(ctx, s.MetricsAddr, s.HealthAddr, a.metrics.Handler(a.env.Log), a.health.Handler(a.env.Now), a.env.Log)
	if errors.Is(err, daemon.ErrAddress) {
		err = &report.ExitError{Code: report.ExitInvalid, Err: err}
	}
	return server, err
}

// close closes everything within a limited time.
func (a *agent) close(ctx context.Context) error {
	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTime)
	defer cancel()
	var errs []error
	for _, end := range a.ends {
		errs = append(errs, end(ending))
	}
	if a.machine != nil {
		_ = a.machine.Tree.Close() // writes were synced
	}
	return errors.Join(errs...)
}

// prepare returns the loop. Its context outlives ctx for writing statuses.
func (a *agent) prepare(ctx context.Context) *drift.Loop {
	writing := context.WithoutCancel(ctx)
	l := &a.loop
	l.Schedule.Backoff = drift.Backoff{Min: time.Second, Max: 5 * time.Minute}
	l.Refresh, l.Begin, l.Final, l.Now = a.refresh, a.begin, invalidConfig, a.env.Now
	l.Poll, l.Wakeups, l.Deadline = pollInterval, a.woken, runTimeout
	l.Options = drift.Options{DryRun: a.settings.DryRun, Lock: a.lock}
	l.Done = func(res drift.Result) {
		if ctx.Err() != nil && errors.Is(res.Err, context.Canceled) {
			a.stopped(res)
			return
		}
		a.report(writing, res)
	}
	return l
}

// invalidConfig reports whether an error is in the NodeConfig itself. A retry cannot
// fix it.
func invalidConfig(err error) bool {
	exit := (*report.ExitError)(nil)
	return errors.As(err, &exit) && exit.Code == report.ExitInvalid
}

// mayChange returns an error if this machine would be changed without uid 0.
func mayChange(env plugin.Env, s settings) error {
	if s.DryRun {
		return nil
	}
	return env.RequireRoot("host-root")
}

// lock takes the machine's lock for one run.
func (a *agent) lock(ctx context.Context) (func(), error) {
	tree := a.machine.Tree.WithNotes(func(sentence string) { a.warn(a.running, sentence) })
	return a.env.Lock(ctx, tree, "keel node-agent")
}

// manage runs NodeConfigs when they are due, until ctx ends. It completes a step that
// has begun.
func (a *agent) manage(ctx context.Context) error {
	a.env.Log.Info("agent started", "source", a.settings.Source, "root", a.env.Root, "dry-run", a.settings.DryRun)
	err := a.prepare(ctx).Run(ctx)
	if ctx.Err() != nil {
		a.env.Log.Info("agent ended")
		return nil
	}
	return err
}

// note logs a sentence about a run for the operator and adds it to the status, such as
// lost attributes of a file or units that were not restarted.
func (a *agent) note(target, sentence string) {
	if e := a.entries[target]; e != nil {
		e.notes = append(e.notes, sentence)
	}
	a.warn(target, sentence)
}

// warn logs a sentence about a target that is not an error.
func (a *agent) warn(target, sentence string) {
	a.env.Log.Warn("note on a target", "target", target, "note", sentence)
}

// ready reports whether facts and all NodeConfigs are known. Before that, missing and
// unread are the same.
func (a *agent) ready() bool {
	ready := a.looked && a.facts != nil
	a.show(ready, a.waiting())
	return ready
}

// waiting returns what the start waits for, or nil.
func (a *agent) waiting() error {
	switch {
	case !a.looked && a.blind != nil:
		return a.blind
	case !a.looked:
		return errors.New("the NodeConfigs were not read yet")
	case a.facts == nil && a.unknown != nil:
		return a.unknown
	case a.facts == nil:
		return errors.New("the facts were not collected yet")
	case a.reports != nil:
		return errors.Join(a.blind, a.reports.err())
	}
	return a.blind
}
