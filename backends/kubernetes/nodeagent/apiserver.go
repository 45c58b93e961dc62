package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/apiserver"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/metrics"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig/facts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

const (
	// endTime is the time limit for ending the agent after its last run. Pending
	// statuses are sent within it.
	endTime = 10 * time.Second
	// settleTime is how long a single pass waits for the data that it needs.
	settleTime = time.Minute
)

// openCluster makes an API server the source of NodeConfigs. It does not wait for the
// server; the log and the readiness probe report whether the server is reachable.
func (a *agent) openCluster(ctx context.Context) (err error) {
	s := a.settings
	client, err := apiserver.Connect(s.Kubeconfig, s.NodeName, "keel-node-agent", a.env.Log)
	if err != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}
	if err := client.CheckNode(s.NodeName); err != nil {
		return &report.ExitError{Code: report.ExitInvalid, Err: err}
	}
	if err = a.openMachine(ctx); err != nil {
		return err
	}
	namespaces := s.SourceNamespaces
	if len(namespaces) == 0 && client.Namespace != "" {
		namespaces = []string{client.Namespace}
	}
	c := apiserver.NewCache(apiserver.Options{Client: client, Node: s.NodeName, Namespaces: namespaces, Log: a.env.Log})
	a.source = &clustered{cluster: c, handlers: a.env.Handlers, log: a.env.Log}
	a.woken = c.Notify()
	running, stop := context.WithCancel(context.WithoutCancel(ctx)) // results of the last run are still sent
	a.ends = append(a.ends, func(context.Context) error { stop(); c.Wait(); return nil })
	c.Start(running)
	if !s.DryRun {
		a.openReports(running, c)
	}
	return nil
}

// openReports starts sending results to the API server.
func (a *agent) openReports(ctx context.Context, c *apiserver.Cache) {
	events := apiserver.NewEvents(c, func(o kubeclient.Outcome) { a.metrics.Wrote(metrics.Event, metrics.Outcome(o)) })
	reporter := apiserver.NewStore(c, apiserver.ReporterOptions{
		Mode: apiserver.Mode(a.settings.Status), Known: c.Metadata, NodeUID: c.NodeUID, Event: events.Event,
		OnWrite: func(o kubeclient.Outcome) { a.metrics.Wrote(metrics.Status, metrics.Outcome(o)) },
	})
	a.metrics.Withheld(reporter.Withheld)
	a.reports, a.events = apiReports{reporter}, events
	var running sync.WaitGroup
	running.Go(func() { reporter.Run(ctx) })
	running.Go(func() { events.Run(ctx) })
	stop := a.ends[0]
	a.ends[0] = func(ending context.Context) error {
		err := errors.Join(reporter.Flush(ending), events.Flush(ending))
		_ = stop(ending)
		running.Wait()
		if err != nil && !a.settings.Once {
			// Not an error: the exit code must not suggest one.
			a.env.Log.Warn("not everything was sent before the end; the next agent reconciles and reports again", "err", report.OneLine(err))
			return nil
		}
		return err
	}
}

// apiReports sends results to an API server.
type apiReports struct{ *apiserver.Store }

// save sends nothing for a NodeConfig that never applied to this node. Otherwise
// thousands of nodes would report on one meant for three.
func (t apiReports) save(_ context.Context, name string, uid types.UID, s v1alpha1.NodeStatus) {
	before, exists := t.Current(name)
	if exists && changed(before, s) || !exists && s.Reason != v1alpha1.ReasonNotSelected {
		t.Enqueue(name, uid, s)
	}
}

func (t apiReports) err() error { return t.Err() }

// sweep makes the Reporter check for deleted NodeConfigs.
func (t apiReports) sweep(map[string]string) { t.Wake() }

// await waits before a single pass until all data that the pass needs is known.
func (a *agent) await(ctx context.Context) error {
	if a.woken == nil {
		return nil
	}
	waiting, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	a.prepare(ctx)
	for {
		if err := a.refresh(ctx); err != nil {
			return err
		}
		missing := a.missing()
		if missing == nil {
			return nil
		}
		select {
		case <-a.woken:
		case <-waiting.Done():
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return &report.ExitError{Code: report.ExitUnreadable, Err: fmt.Errorf("after %s: %w", settleTime, missing)}
		}
	}
}

// missing returns what a single pass still lacks, or nil.
func (a *agent) missing() error {
	if !a.looked || a.facts == nil {
		return a.waiting()
	}
	var unread []string
	for id, e := range a.entries {
		if e.unread() {
			unread = append(unread, id+": "+e.content.Err.Error())
		}
	}
	if len(unread) == 0 {
		return nil
	}
	slices.Sort(unread)
	return errors.New(strings.Join(unread, "; "))
}

// A clustered source provides the NodeConfigs of an API server.
type clustered struct {
	cluster  *apiserver.Cache
	handlers *plugin.Registry[handler.Handler]
	log      *slog.Logger
	facts    int // version of the facts that changes last reported
}

// changes returns what the watches received. It fails until everything was read once.
// After that, an unreachable API server is not an error.
func (s *clustered) changes(ctx context.Context, _ bool) (c changes, err error) {
	updated, gone, synced := s.cluster.Drain()
	for _, n := range updated {
		if ctx.Err() != nil {
			return changes{}, ctx.Err()
		}
		c.Updated = append(c.Updated, s.config(n))
	}
	c.Deleted, c.Data = gone, s.cluster.DrainData()
	before := s.facts
	s.facts = s.cluster.FactsVersion()
	c.facts = s.facts != before
	err = s.cluster.Err()
	if !synced && err == nil {
		err = errors.New("the NodeConfigs were not read yet")
	}
	return c, err
}

func (s *clustered) config(n apiserver.NodeConfig) *nodeconfig.Config {
	c := nodeconfig.New(n.Name, n.Document, s.handlers)
	c.UID, c.Ignored = n.UID, append(c.Ignored, n.Ignored...)
	nodeconfig.Warn(s.log, "API server", n.Document, s.handlers) // also for an invalid NodeConfig: it may be the reason
	if len(n.Ignored) > 0 {
		s.log.Warn("fields have no effect: this version does not know them", "target", n.Name, "fields", n.Ignored)
	}
	c.Pack()
	return c
}

func (s *clustered) WatchData(keys []string) { s.cluster.WatchData(keys) }

func (s *clustered) Data(key string) (*v1alpha1.Data, error) { return s.cluster.Data(key) }

func (s *clustered) collectFacts(_ context.Context, files *host.View) (f facts.Facts, overruled []string, err error) {
	f = facts.FromHost(files)
	return f, nil, s.cluster.SetFacts(&f)
}

// Incomplete returns nil: an invalid object does not hide others.
func (s *clustered) Incomplete() error { return nil }

func (s *clustered) Errors() (unread, invalid []error) { return nil, nil }
