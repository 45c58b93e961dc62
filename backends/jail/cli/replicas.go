package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// maxFollowed is the maximum number of jails whose logs one command follows. Each needs its own connection.
const maxFollowed = 100

// replicasOf returns the jails of a Service that are assigned to a node. It fails if there is none.
func replicasOf(ctx context.Context, c *client.Client, service string) ([]jailapi.JailStatus, error) {
	if _, err := c.Call(ctx, jailapi.GetService, service, nil); err != nil {
		return nil, err
	}

	jails, err := client.Fetch[[]jailapi.JailStatus](ctx, c, jailapi.GetJails, "", nil)
	if err != nil {
		return nil, err
	}

	jails = slices.DeleteFunc(jails, func(jail jailapi.JailStatus) bool {
		owner, _, isReplica := apijail.SplitReplicaName(jail.Name)
		return jail.Node == "" || !isReplica || owner != service
	})

	if len(jails) == 0 {
		return nil, report.Conflictf("service %s has no replica on a node: see keel get services %[1]s", service)
	}

	return jails, nil
}

// execTarget returns the jail that an argument names. For a service, it prefers a ready replica.
func execTarget(ctx context.Context, c *client.Client, argument string) (string, error) {
	service, isService := strings.CutPrefix(argument, client.ServicePrefix)
	if !isService {
		return strings.TrimPrefix(argument, client.JailID("")), nil
	}

	replicas, err := replicasOf(ctx, c, service)
	if err != nil {
		return "", err
	}

	ready := slices.IndexFunc(replicas, func(jail jailapi.JailStatus) bool { return jail.Ready })
	running := slices.IndexFunc(replicas, func(jail jailapi.JailStatus) bool { return jail.Running })

	switch {
	case ready >= 0:
		return replicas[ready].Name, nil
	case running >= 0:
		return replicas[running].Name, nil
	default:
		return "", report.Conflictf("no replica of service %s is running: see keel get services %[1]s", service)
	}
}

// restartJail restarts a jail in place. It refuses a Service, whose replicas keel rollout restart replaces.
func restartJail(ctx context.Context, c *client.Client, env plugin.Env, argument string) drift.Result {
	if strings.HasPrefix(argument, client.ServicePrefix) {
		err := report.Usage("keel restart takes jails: to replace the replicas of a Service, run keel rollout restart " + argument)

		return drift.Result{Target: argument, Err: err}
	}

	return c.Control(ctx, env, jailapi.RestartJail, strings.TrimPrefix(argument, client.JailID("")))
}

// copyReplicas prints the output of all replicas of a service. Each line starts with a replica's name.
func (s *logsSettings) copyReplicas(ctx context.Context, to io.Writer, service string) error {
	replicas, err := replicasOf(ctx, &s.Client, service)
	if err != nil {
		return err
	}

	return s.copyAll(ctx, to, replicas, func(name string) string { return "[" + name + "] " })
}

// copyAll prints the logs of several jails, with a prefix before each line. With --follow the lines are interleaved,
// and otherwise the logs are printed one after another.
func (s *logsSettings) copyAll(
	ctx context.Context, to io.Writer, jails []jailapi.JailStatus, prefix func(jail string) string,
) error {
	if s.Follow && len(jails) > maxFollowed {
		return report.Usage(fmt.Sprintf("cannot follow the logs of more than %d jails: "+
			"select fewer jails, or leave out --follow", maxFollowed))
	}

	lines := &report.LinePrinter{Out: escapedOnTerminal(to)}
	errs := make([]error, len(jails))

	var copying sync.WaitGroup
	for i, jail := range jails {
		copying.Go(func() {
			in, out := io.Pipe()
			go func() { _ = out.CloseWithError(s.copy(ctx, out, jail.Name)) }()

			if err := lines.Print(prefix(jail.Name), in); err != nil {
				errs[i] = fmt.Errorf("%s: %w", jail.Name, err)
			}

			_ = in.Close() // stops s.copy if printing has failed
		})

		if !s.Follow {
			copying.Wait()
		}
	}

	copying.Wait()

	return errors.Join(errs...)
}
