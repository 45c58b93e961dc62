package cli_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/must"
)

// A simulatedCluster is a real control plane with one node, which is a simulatedHost.
type simulatedCluster struct {
	node     *simulatedHost
	operator *clusterclient.Client // for requests that bypass the checks of the CLI
}

// startSimulatedCluster starts a cluster whose node has the image localhost/app:1, and stops it with the test.
func startSimulatedCluster(t testing.TB) *simulatedCluster {
	c := &simulatedCluster{node: newSimulatedHost(t)}
	c.node.startDaemon("controlplane --state-dir=$DIR/cluster --addr=127.0.0.1:0 --heartbeat-interval=20ms --node-timeout=30s")

	var token string

	await.Until(t, "a token", func() bool {
		out, err := c.keel(t.Context(), "cluster token")
		token = strings.TrimSpace(out)

		return err == nil
	})

	operator := must.Get(clusterclient.Load(c.contextFile()))
	c.operator = clusterclient.New(operator, c.contextFile(), time.Minute)
	t.Cleanup(c.operator.Close)

	c.node.startAgent("--advertise-addr=127.0.0.1:0 --ingress-image=localhost/app:1 --join=" + operator.Servers[0] + " --token=" + token)
	c.node.importImage("app")

	await.Until(t, "the node reports its image", func() bool {
		var node clusterapi.Node
		must.NoError(t, c.operator.Call(t.Context(), jailapi.GetNode, "test", nil, &node))

		return len(node.Images) > 0
	})

	return c
}

func (c *simulatedCluster) contextFile() string {
	return c.node.dir + "/cluster/" + controlplane.OperatorFile
}

// keel runs a command line as the cluster's operator.
func (c *simulatedCluster) keel(ctx context.Context, line string) (out string, err error) {
	return c.node.run(ctx, line+" --context-file="+c.contextFile())
}
