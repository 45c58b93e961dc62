package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// contextHint tells the user how to select a cluster. Its example is the context file that a control plane writes into
// its default state directory.
const contextHint = "set --context-file or KEEL_CONTEXT to a context file, " +
	"such as /var/db/keel-controlplane/operator.json"

var errNoContext = errors.New("this command needs the control plane of a jail cluster: " + contextHint +
	"; for a Kubernetes cluster, use kubectl")

// connect returns the client for the control plane that --context-file names. The first call also renews the user's
// certificate if renewal is due.
func (c *Client) connect(ctx context.Context) (*clusterclient.Client, error) {
	if c.Context == "" {
		return nil, &report.ExitError{Code: report.ExitUsage, Err: errNoContext}
	}
	return c.cluster.get(ctx, c.Context)
}

// A connection holds the client for a control plane, and is shared by all copies of a Client. It is opened through a
// sync.Once, because keel diff sends requests concurrently.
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

		// A failed renewal is ignored, so that a read-only context file remains usable until its certificate expires.
		_ = c.client.Renew(ctx, time.Now()) //nolint:forbidigo // TLS checks expiry against the system clock
	})

	return c.client, c.err
}

// sendToCluster implements send for a control plane. With --node, the control plane forwards the request to that node.
func (c *Client) sendToCluster(
	ctx context.Context, endpoint jailapi.Endpoint, method, path string, body any, headers ...string,
) (*http.Response, error) {
	client, err := c.connect(ctx)
	if err != nil {
		return nil, err
	}

	if c.Node != "" {
		if endpoint.Route == jailapi.NotRouted {
			return nil, usage("--node only applies to jails, volumes and images")
		}

		path = "/nodes/" + url.PathEscape(c.Node) + path
	}

	res, err := client.Do(ctx, method, path, body, headers...)
	if err == nil && res.StatusCode >= http.StatusMultipleChoices {
		defer res.Body.Close() //nolint:errcheck // read-only
		return nil, responseError(res)
	}

	return res, err
}

// fetch sends a request with [Client.call], and decodes the response as a T.
func fetch[T any](ctx context.Context, s *Client, pattern, name string, body any) (result T, err error) {
	got, err := s.call(ctx, pattern, name, body)
	if err == nil {
		err = got.decode(&result)
	}

	return result, err
}

// poll calls the check function repeatedly, until it reports that the wait is over, it fails, or --timeout expires.
// Each new state is printed. Polling continues while the server is unreachable, as during a failover of the control
// plane.
func (c *Client) poll(
	ctx context.Context,
	env plugin.Env,
	target string,
	check func(context.Context) (state string, done bool, err error),
) error {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()

	progress := waitPrinter{out: env.Err, target: target}

	err := wait.Poll{Interval: pollInterval}.Until(ctx, func() (bool, error) {
		state, done, err := check(ctx)
		switch {
		case ctx.Err() != nil:
			return false, ctx.Err()
		case exitCode(err) == report.ExitUnreachable:
			state = err.Error()
		case done || err != nil:
			return true, err
		}

		progress.print(state)

		return false, nil
	})

	switch {
	case err == nil || ctx.Err() == nil:
		return err
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("the operation is not done after %s: %s: the %s continues in the background", c.Timeout, progress.last, c.server())
	default:
		return fmt.Errorf("%w: %s: the %s continues in the background", context.Cause(ctx), progress.last, c.server())
	}
}

func services() clusterKind[apijail.Service, clusterapi.Service] {
	return clusterKind[apijail.Service, clusterapi.Service]{
		name:     apijail.ServiceKind,
		read:     apijail.ReadService,
		get:      jailapi.GetService,
		put:      jailapi.PutService,
		diff:     jailapi.DiffService,
		delete:   jailapi.DeleteService,
		progress: serviceProgress,
		failure:  serviceFailure,
		steps:    serviceSteps,
	}
}

func serviceProgress(s clusterapi.Service) (state string, converged bool) {
	state = fmt.Sprintf("%d/%d ready, %d updated; %s", len(s.Endpoints), s.Replicas, s.Updated, s.Message)

	return strings.TrimSuffix(state, "; "), s.Converged
}

// serviceSteps measures the progress of a Service's update. The number grows with each new replica that becomes ready.
func serviceSteps(s clusterapi.Service) int { return s.Updated + len(s.Endpoints) }

func serviceFailure(s clusterapi.Service) error {
	if s.Failure == "" {
		return nil
	}

	return fmt.Errorf("%s (see keel rollout history service/%s)", s.Failure, s.Name)
}

func getEvents(ctx context.Context, env plugin.Env, object string) (plugin.Listing, error) {
	events, err := fetch[[]clusterapi.Event](ctx, clientOf(env), jailapi.GetEvents, "", nil)

	events = slices.DeleteFunc(events, func(event clusterapi.Event) bool {
		return object != "" && event.Object != object && path.Base(event.Object) != object
	})

	listing := plugin.Listing{Object: events, Rows: [][]string{{"TIME", "OBJECT", "REASON", "MESSAGE"}}}
	for _, event := range events {
		listing.Rows = append(listing.Rows, []string{
			event.Time.Format(time.RFC3339), event.Object, event.Reason, event.Message,
		})
	}

	return listing, err
}

func getServices(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	all, listing, err := list[clusterapi.Service](
		ctx, clientOf(env), jailapi.GetServices, jailapi.GetService, name,
	)

	listing.Rows = [][]string{{"NAME", "READY", "UPDATED", "ADDRESS", "ENDPOINTS", "PORTS", "MESSAGE"}}
	listing.Wide = []string{"ENDPOINTS", "PORTS"}

	for _, service := range all {
		listing.Rows = append(listing.Rows, []string{
			service.Name,
			fmt.Sprintf("%d/%d", len(service.Endpoints), service.Replicas),
			strconv.Itoa(service.Updated),
			service.Address,
			strings.Join(service.Endpoints, ","),
			strings.Join(service.Ports, ","),
			cmp.Or(service.Failure, service.Message),
		})
	}

	groupByApplication(listing, func(i int) map[string]string { return all[i].Labels })

	return listing, err
}

func getNodes(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	nodes, listing, err := list[clusterapi.Node](ctx, clientOf(env), jailapi.GetNodes, jailapi.GetNode, name)
	if errors.Is(err, errNoContext) {
		return listing, usage("keel get nodes lists the hosts of a jail cluster: " + contextHint +
			"; for Kubernetes nodes, use kubectl get nodes, or keel ui to see their NodeConfigs")
	}

	listing.Wide = []string{"ADDRESS", "PLATFORM", "CPU", "MEMORY", "LEAVING", "UNMANAGED", "INGRESSES", "LABELS"}
	heading := slices.Concat([]string{"NAME", "STATUS", "SUBNET", "JAILS", "DISK FREE"}, listing.Wide, []string{"MESSAGE"})
	listing.Rows = [][]string{heading}

	for _, node := range nodes {
		if node.Lost {
			node.Status += ",Lost"
		}

		if node.Cordoned {
			node.Status += ",Cordoned"
		}

		listing.Rows = append(listing.Rows, []string{
			node.Name,
			node.Status,
			node.Subnet,
			strconv.Itoa(len(node.Jails)),
			node.Disk.FreeText(),
			node.Address,
			node.Platform,
			fmt.Sprintf("%g/%g", float64(node.Committed.CPU)/100, float64(node.Capacity.CPU)/100),
			fmt.Sprintf("%dM/%dM", node.Committed.Memory>>20, node.Capacity.Memory>>20),
			strings.Join(node.Leaving, ","),
			strings.Join(node.Unmanaged, ","),
			strings.Join(node.Ingresses, ","),
			strings.Join(apijail.LabelPairs(node.Labels), ","),
			node.Message,
		})
	}

	return listing, err
}

func getIdentities(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	all, listing, err := list[clusterapi.IdentityRecord](
		ctx, clientOf(env), jailapi.GetIdentities, jailapi.GetIdentity, name,
	)

	listing.Rows = [][]string{{"NAME", "ROLE", "REVOKED", "CREATED-BY", "JOINED", "EXPIRES"}}
	for _, id := range all {
		listing.Rows = append(listing.Rows, []string{
			id.Name, id.Role, strconv.FormatBool(id.Revoked), id.Creator(), dateOf(id.Joined), dateOf(id.Expires),
		})
	}

	return listing, err
}

func getMembers(ctx context.Context, env plugin.Env, address string) (plugin.Listing, error) {
	health, err := fetch[clusterapi.Health](ctx, clientOf(env), jailapi.GetClusterHealth, "", nil)

	members := slices.DeleteFunc(health.Members, func(member clusterapi.Member) bool {
		return address != "" && member.Address != address
	})
	if err == nil && len(members) == 0 {
		err = exitErrorOf(jailapi.NotFound, "no member has the address "+address+": keel get members lists them")
	}

	listing := plugin.Listing{Object: members, Rows: [][]string{{"ADDRESS", "KIND", "STATUS", "EXPIRES", "MESSAGE"}}}
	for _, member := range members {
		listing.Rows = append(listing.Rows, []string{
			member.Address, member.Kind, member.Status, dateOf(member.Expires), member.Message,
		})
	}

	return listing, err
}

// dateOf returns the day of t in UTC, or "" for the zero time.
func dateOf(t time.Time) string {
	if t.IsZero() {
		return ""
	}

	return t.UTC().Format(time.DateOnly)
}

// addNodeColumn inserts a NODE column if the listing covers a whole cluster. The callback returns the name of the node
// for a given row.
func (c *Client) addNodeColumn(listing plugin.Listing, node func(int) string) {
	if c.Context == "" || c.Node != "" {
		return
	}

	listing.Rows[0] = slices.Insert(listing.Rows[0], 1, "NODE")

	for i, row := range listing.Rows[1:] {
		listing.Rows[i+1] = slices.Insert(row, 1, node(i))
	}
}
