package cli

import (
	"context"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// A clusterKind implements the commands for a kind of document that is stored through the cluster API: Service or
// Ingress. Document is the type that the user writes, and Status is the type that the server reports.
type clusterKind[Document, Status any] struct {
	name string
	read func(*document.Value) (*Document, error)
	// get, put, diff and delete are the patterns of the kind's endpoints.
	get      string
	put      string
	diff     string
	delete   string
	progress func(Status) (state string, converged bool)
	// steps is optional. It returns a number that grows as an update progresses. Each new maximum restarts the timeout.
	steps func(Status) int
	// failure is optional. It returns an error if the object will not converge, which ends the wait.
	failure func(Status) error
	order   int // see plugin.Kind
}

func (k clusterKind[D, S]) kind(
	plural string,
	get func(context.Context, plugin.Env, string) (plugin.Listing, error),
	bindingFlags ...string,
) plugin.Kind {
	return plugin.Kind{
		Name:     k.name,
		Plural:   plural,
		Order:    k.order,
		Settings: kindSettings,
		Validate: validate(k.read),
		Targets:  k.targets,
		Apply:    applyAll,
		Get:      get,
		Delete:   k.remove,

		BindingFlags: bindingFlags,
	}
}

func (k clusterKind[D, S]) id(name string) string {
	return strings.ToLower(k.name) + "/" + name
}

func (k clusterKind[D, S]) target(env plugin.Env, doc plugin.Doc, parsed *D) clusterTarget {
	name := doc.Value.Get("metadata").Get("name").Text
	return clusterTarget{
		cluster:  clientOf(env),
		id:       k.id(name),
		name:     name,
		endpoint: k.diff,
		doc:      parsed,
	}
}

func (k clusterKind[D, S]) targets(_ context.Context, env plugin.Env, docs []plugin.Doc) ([]drift.Target, error) {
	parsed, errs := parse(docs, k.read)
	list := make([]drift.Target, len(docs))
	for i, doc := range docs {
		list[i] = drift.Refused(doc.Source, errs[i])
		if errs[i] == nil {
			list[i] = k.target(env, doc, parsed[i])
		}
	}

	return list, nil
}

func (k clusterKind[D, S]) store(ctx context.Context, env plugin.Env, s *Client, o application.Object) storedObject {
	change, err := fetch[clusterapi.Change](ctx, s, k.put, o.Name, o.Document)
	target := clusterTarget{cluster: s, id: o.ID(), name: o.Name, endpoint: k.diff, doc: o.Document}

	await := func(ctx context.Context) error {
		if !s.Wait {
			return nil
		}

		return k.awaitConvergence(ctx, env, target)
	}

	return storedObject{Result: drift.Result{Target: o.ID(), Changed: change.Changed, Err: err}, await: await}
}

func (k clusterKind[D, S]) awaitConvergence(ctx context.Context, env plugin.Env, target clusterTarget) error {
	var reached highWaterMark

	return target.cluster.poll(ctx, env, target.id, func(ctx context.Context) (string, bool, error) {
		now, err := fetch[S](ctx, target.cluster, k.get, target.name, nil)

		if err == nil && k.failure != nil {
			err = k.failure(now)
		}

		if k.steps != nil {
			reached.reach(ctx, k.steps(now))
		}

		state, converged := k.progress(now)
		if err != nil || !converged {
			return state, converged, err
		}

		// The object may have converged to a different document than the one that was sent, for example after a
		// rollback.
		comparison, err := target.compare(ctx)
		if len(comparison.Steps) > 0 {
			err = errReplaced
		}

		return state, true, err
	})
}

func (k clusterKind[D, S]) remove(ctx context.Context, env plugin.Env, name string) error {
	s := clientOf(env)
	if _, err := s.call(ctx, k.delete, name, nil); err != nil {
		return err
	}

	return s.poll(ctx, env, k.id(name), func(ctx context.Context) (string, bool, error) {
		now, err := fetch[S](ctx, s, k.get, name, nil)
		if exitCode(err) == report.ExitNotFound {
			return "", true, nil
		}

		state, _ := k.progress(now)
		return state, false, err
	})
}

// A clusterTarget is a drift.Target for a document that the server compares with its stored version.
type clusterTarget struct {
	cluster  *Client
	id       string
	name     string
	endpoint string
	doc      any
}

func (t clusterTarget) ID() string { return t.id }

func (t clusterTarget) compare(ctx context.Context) (jailapi.Comparison, error) {
	return fetch[jailapi.Comparison](ctx, t.cluster, t.endpoint, t.name, t.doc)
}

func (t clusterTarget) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	c, err := t.compare(ctx)
	return fromFields(c.Declared), fromFields(c.Observed), err
}
