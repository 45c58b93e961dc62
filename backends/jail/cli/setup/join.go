package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/agent"
	"github.com/tlspu/keel/backends/jail/agent/member"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/report"
)

// A candidate is a host that has passed the checks for becoming a node.
type candidate struct {
	nodeSettings
	clusterapi.NodeInfo

	controlPlane string
}

func joinCluster(ctx context.Context, s *server, set *joinSettings) error {
	node, err := s.checkNode(ctx, set.nodeSettings)
	if err != nil {
		return err
	}

	if set.Token == "" {
		return usage("specify a --token from keel cluster token")
	}

	return s.join(ctx, node, set.Token)
}

// checkNode checks that this host can become a node, and determines its name and address. It changes nothing.
func (s *server) checkNode(ctx context.Context, set nodeSettings) (node candidate, err error) {
	node.controlPlane, err = controlPlaneOf(s.env.Args)
	if err != nil {
		return node, err
	}

	hostname, _ := os.Hostname() // after an error, CheckName refuses the empty name
	short, _, _ := strings.Cut(strings.ToLower(hostname), ".")

	node.NodeID = cmp.Or(set.NodeID, s.settings.text(agentSection, "node-id"), short)
	node.Advertise = cmp.Or(set.Advertise, s.settings.text(agentSection, "advertise-addr"))

	if err := apijail.CheckName(node.NodeID); err != nil {
		return node, report.Invalid(fmt.Errorf("the name %q %w: set --node-id", node.NodeID, err))
	}

	if err := driver.Preflight(ctx, s.env.Out, false, agent.NodePrerequisites(s.agentDir())); err != nil {
		return node, err
	}

	node.NodeInfo, err = linux.DescribeHost(ctx)
	if err != nil {
		return node, err
	}

	node.Address, err = agent.NodeAddress(node.Advertise, []string{node.controlPlane})
	if err != nil {
		return node, report.Invalid(fmt.Errorf("determine this node's address: %w", err))
	}

	if address := node.Address.Addr(); address.IsLoopback() || member.LacksAddress(address) {
		return node, report.Invalid(fmt.Errorf("other nodes cannot reach this one at %s: "+
			"set --advertise-addr to the address of one of its interfaces, with port 7621", address))
	}

	return node, checkUnit(ctx, agentSection)
}

func (s *server) join(ctx context.Context, node candidate, token string) error {
	if err := makePrivateDir(s.agentDir()); err != nil {
		return err
	}

	servers := []string{node.controlPlane}

	joined, err := clusterclient.Join(ctx, s.agentDir()+agent.CredentialsFile, servers, token, node.NodeID, node.NodeInfo)
	if err == nil {
		err = confirm(ctx, joined, node)
	}
	if errors.As(err, new(*net.OpError)) {
		err = fmt.Errorf("%w: check the name of the control plane, "+
			"and open TCP port %s on its server", err, portOf(node.controlPlane))
	}
	if err != nil {
		return fmt.Errorf("join %s: %w", node.controlPlane, err)
	}

	// The join setting prevents an agent that has lost its credentials from starting as a single host. Any earlier
	// token is removed, because the agent would redeem it again.
	settings := map[string]any{"node-id": node.NodeID, "advertise-addr": node.Advertise, "join": servers, "token": nil}
	if err := s.settings.update(ctx, agentSection, settings); err != nil {
		return err
	}

	var network clusterapi.Network

	err = start(ctx, agentSection, func() (err error) {
		network, err = member.SavedNetwork(s.agentDir()+agent.ClusterStateFile, pki.Fingerprint(joined.Issuer()))
		if err == nil && !network.Routes[joined.Subnet].IsValid() {
			return errors.New("the agent has not heard from the control plane")
		}

		return err
	})
	if err != nil {
		return err
	}

	s.printf("\n%s has joined at %s. Open these ports, also in the provider's firewall:\n", node.NodeID, node.Address.Addr())
	s.printf("  TCP and UDP %d only from the interfaces keel*, for its own jails\n", driver.RelayPort)
	s.printf("  TCP 80, 443  for visitors, if it serves an Ingress\n")
	s.printf("  TCP %-8d for the other servers\n", node.Address.Port())

	if network.Encrypted {
		s.printf("  UDP %-8d for the other servers\n", clusterapi.TunnelPort)
	}

	return nil
}

// confirm sends a test request to verify that the control plane accepts the credentials of a node
// that has joined. A successful clusterclient.Join does not prove that, because a repeated Join
// only returns the saved credentials.
func confirm(ctx context.Context, joined clusterclient.Context, node candidate) error {
	if joined.Name != node.NodeID {
		return fmt.Errorf("this host has already joined as the node %s: leave out --node-id", joined.Name)
	}

	joined.Servers = []string{node.controlPlane}

	client := clusterclient.New(joined, "", jailapi.ResponseTimeout)
	defer client.Close()

	return client.Call(ctx, jailapi.Renew, "", nil, new(clusterapi.IssuedCertificate))
}
