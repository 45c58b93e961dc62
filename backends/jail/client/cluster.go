package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/clusterclient"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

var errNoContext = errors.New("this needs the control plane of a jail cluster: set --context-file or KEEL_CONTEXT; " +
	"for a Kubernetes cluster, use kubectl")

// connect returns the client for --context-file, and renews its certificate if that is due.
func (s *Settings) connect(ctx context.Context) (*clusterclient.Client, error) {
	if s.Context == "" {
		return nil, &report.ExitError{Code: report.ExitUsage, Err: errNoContext}
	}
	return s.cluster.get(ctx, s.Context)
}

// A connection is opened once, because keel diff sends requests concurrently.
type connection struct {
	once   sync.Once
	client *clusterclient.Client
	err    error
}

func (c *connection) get(ctx context.Context, path string) (*clusterclient.Client, error) {
	c.once.Do(func() {
		saved, err := clusterclient.Load(path)
		if err != nil {
			c.err = report.Invalid(fmt.Errorf("context: %w", err))
			return
		}

		c.client = clusterclient.New(saved, path, requestTimeout)

		// A read-only context stays usable until it expires.
		_ = c.client.Renew(ctx, time.Now()) //nolint:forbidigo // TLS checks expiry against the system clock
	})

	return c.client, c.err
}

// sendToCluster is send for a control plane.
func (s *Settings) sendToCluster(ctx context.Context, method, path string, body any) (*http.Response, error) {
	client, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}

	if s.Node != "" {
		if !nodeResource(path) {
			return nil, usage("--node only applies to jails, volumes and images")
		}

		path = "/nodes/" + url.PathEscape(s.Node) + path
	}

	res, err := client.Do(ctx, method, path, body)
	if err == nil && res.StatusCode >= http.StatusMultipleChoices {
		defer res.Body.Close() //nolint:errcheck // read-only
		return nil, responseError(res)
	}

	return res, err
}

// nodeResource reports whether an agent serves the path.
func nodeResource(path string) bool {
	return slices.ContainsFunc([]string{
		"/jails",
		"/volumes",
		"/images",
		"/shutdown",
	}, func(prefix string) bool { return strings.HasPrefix(path, prefix) })
}

func fetch[T any](ctx context.Context, s *Settings, pattern, name string, body any) (result T, err error) {
	got, err := s.call(ctx, pattern, name, body)
	if err == nil {
		err = got.decode(&result)
	}

	return result, err
}

// poll calls check until it is done, and prints each new state. It continues across a failover.
func (s *Settings) poll(
	ctx context.Context,
	env plugin.Env,
	target string,
	check func(context.Context) (state string, done bool, err error),
) error {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()

	for last := ""; ; {
		state, done, err := check(ctx)
		switch {
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return fmt.Errorf("not done after %s: %s: the control plane continues", s.Timeout, last)
		case ctx.Err() != nil:
			return fmt.Errorf("%w: %s: the control plane continues", context.Cause(ctx), last)
		case exitCode(err) == report.ExitUnreachable:
			state = err.Error()
		case done || err != nil:
			return err
		}

		if state != last {
			last = state
			_, _ = fmt.Fprintf(env.Err, "Waiting: %s: %s\n", target, document.Printable(state))
		}

		select {
		case <-ctx.Done():
		case <-time.After(pollInterval):
		}
	}
}

func serviceKind() plugin.Kind {
	return clusterKind[apijail.Service, clusterapi.Service]{
		name:   apijail.ServiceKind,
		read:   apijail.ReadService,
		get:    clusterapi.GetService,
		put:    clusterapi.PutService,
		diff:   clusterapi.DiffService,
		delete: clusterapi.DeleteService,
		progress: func(s clusterapi.Service) (string, bool) {
			state := fmt.Sprintf("%d/%d ready, %d updated; %s", len(s.Endpoints), s.Replicas, s.Updated, s.Message)
			return strings.TrimSuffix(state, "; "), s.Converged
		},
	}.kind("services", getServices)
}

func getServices(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	all, l, err := list[clusterapi.Service](ctx, settingsOf(env), clusterapi.GetServices, clusterapi.GetService, name)
	l.Rows = [][]string{{"NAME", "READY", "UPDATED", "ADDRESS", "ENDPOINTS", "MESSAGE"}}
	l.Wide = []string{"ENDPOINTS"}

	for _, s := range all {
		l.Rows = append(l.Rows, []string{
			s.Name,
			fmt.Sprintf("%d/%d", len(s.Endpoints), s.Replicas),
			strconv.Itoa(s.Updated),
			s.Address,
			strings.Join(s.Endpoints, ","),
			s.Message,
		})
	}

	return l, err
}

func getNodes(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	all, l, err := list[clusterapi.Node](ctx, settingsOf(env), clusterapi.GetNodes, clusterapi.GetNode, name)
	if errors.Is(err, errNoContext) {
		return l, usage("keel get nodes lists the hosts of a jail cluster: set --context-file or KEEL_CONTEXT; " +
			"for Kubernetes nodes, use kubectl get nodes, or keel ui to see their NodeConfigs")
	}

	l.Wide = []string{"ADDRESS", "PLATFORM", "CPU", "MEMORY", "LEAVING", "UNMANAGED", "INGRESSES"}
	l.Rows = [][]string{slices.Concat([]string{"NAME", "STATUS", "SUBNET", "JAILS"}, l.Wide, []string{"MESSAGE"})}
	for _, n := range all {
		if n.Cordoned {
			n.Status += ",Cordoned"
		}

		l.Rows = append(l.Rows, []string{
			n.Name,
			n.Status,
			n.Subnet,
			strconv.Itoa(len(n.Jails)),
			n.Address,
			n.Platform,
			fmt.Sprintf("%g/%g", float64(n.Committed.CPU)/100, float64(n.Capacity.CPU)/100),
			fmt.Sprintf("%dM/%dM", n.Committed.Memory>>20, n.Capacity.Memory>>20),
			strings.Join(n.Leaving, ","),
			strings.Join(n.Unmanaged, ","),
			strings.Join(n.Ingresses, ","),
			n.Message,
		})
	}

	return l, err
}

func getIdentities(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	all, l, err := list[clusterapi.Identity](
		ctx, settingsOf(env), clusterapi.GetIdentities, clusterapi.GetIdentity, name,
	)

	l.Rows = [][]string{{"NAME", "ROLE", "REVOKED"}}
	for _, id := range all {
		l.Rows = append(l.Rows, []string{id.Name, id.Role, strconv.FormatBool(id.Revoked)})
	}

	return l, err
}

// addNodeColumn shows where each object is, if the listing covers a whole cluster.
func (s *Settings) addNodeColumn(l plugin.Listing, node func(int) string) {
	if s.Context == "" || s.Node != "" {
		return
	}

	l.Rows[0] = slices.Insert(l.Rows[0], 1, "NODE")
	for i, row := range l.Rows[1:] {
		l.Rows[i+1] = slices.Insert(row, 1, node(i))
	}
}
