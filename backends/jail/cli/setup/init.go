package setup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/agent"
	"github.com/tlspu/keel/backends/jail/agent/member"
	"github.com/tlspu/keel/backends/jail/controlplane"
	"github.com/tlspu/keel/backends/jail/controlplane/backup"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/report"
)

func initCluster(ctx context.Context, s *server, set *initSettings) error {
	node, err := s.startCluster(ctx, set)
	if err != nil {
		return err
	}

	s.printf("  TCP %-8s for the other servers and for operators\n", portOf(node.controlPlane))
	s.printf("\nTo manage the cluster:\n  export KEEL_CONTEXT=%s\n", s.operatorFile())

	return s.invite(ctx, node.controlPlane, set.Others)
}

// startCluster checks this host, starts the control plane on it, and joins it as the first node.
func (s *server) startCluster(ctx context.Context, set *initSettings) (candidate, error) {
	node, err := s.checkNode(ctx, set.nodeSettings)
	if err != nil {
		return node, err
	}

	if err := s.checkCluster(ctx, set, node); err != nil {
		return node, err
	}

	repository, err := s.prepareRepository(ctx, set.backupSettings)
	if err != nil {
		return node, err
	}

	port := portOf(node.controlPlane)

	err = s.settings.update(ctx, controlPlaneSection, map[string]any{
		"addr":               s.listenAddress(port),
		"advertise-addr":     []string{node.controlPlane},
		"network":            set.Network,
		"cluster-cidr":       set.ClusterCIDR,
		"service-cidr":       set.ServiceCIDR,
		"backup-credentials": repository.Credentials,
	})
	if err != nil {
		return node, err
	}

	if err := s.startControlPlane(ctx, port); err != nil {
		return node, err
	}

	token, err := s.newToken(ctx, port)
	if err != nil {
		return node, err
	}

	return node, s.join(ctx, node, token)
}

// checkCluster checks the name and the address ranges of a new cluster. It runs before the control plane's first start,
// because they cannot be changed afterwards.
func (s *server) checkCluster(ctx context.Context, set *initSettings, node candidate) error {
	ranges, err := controlplane.ParseRanges(set.ClusterCIDR, set.ServiceCIDR, set.Network)
	if err != nil {
		return report.Invalid(err)
	}

	if err := errors.Join(ranges.CheckNodeAddress(node.Address), ranges.CheckNetwork(node.NodeInfo)); err != nil {
		return report.Invalid(err)
	}

	if err := s.checkRepeatable(node.controlPlane, set.clusterSettings); err != nil {
		return report.Invalid(err)
	}

	name, _, _ := net.SplitHostPort(node.controlPlane)

	addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip", name)
	if err != nil {
		return err
	}

	if !slices.ContainsFunc(addresses, func(address netip.Addr) bool { return !member.LacksAddress(address.Unmap()) }) {
		return report.Invalid(fmt.Errorf("%s resolves to %s, which is not this server: "+
			"correct its DNS record", name, addresses[0].Unmap()))
	}

	return checkUnit(ctx, controlPlaneSection)
}

// checkRepeatable fails if running keel cluster init would break a cluster that this server already belongs to.
// Repeating the command with the same name and ranges is allowed.
func (s *server) checkRepeatable(address string, set clusterSettings) error {
	operator, operatorErr := clusterclient.Load(s.operatorFile())
	node, nodeErr := clusterclient.Load(s.agentDir() + agent.CredentialsFile)

	for _, err := range []error{operatorErr, nodeErr} {
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	if node.Certificate != nil && !bytes.Equal(node.Issuer(), operator.Issuer()) {
		return errors.New("this server is a node of a cluster already: to replace its control plane, run keel cluster restore")
	}

	clusterCIDR := cmp.Or(s.settings.text(controlPlaneSection, "cluster-cidr"), controlplane.DefaultClusterCIDR)
	serviceCIDR := cmp.Or(s.settings.text(controlPlaneSection, "service-cidr"), controlplane.DefaultServiceCIDR)

	isSame := slices.Equal(operator.Servers, []string{address}) && set.ClusterCIDR == clusterCIDR && set.ServiceCIDR == serviceCIDR
	if operatorErr == nil && !isSame {
		return fmt.Errorf("this server already has the control plane %s with the ranges %s and %s, "+
			"and this command cannot change the name or the ranges",
			strings.Join(operator.Servers, ","), clusterCIDR, serviceCIDR)
	}

	return nil
}

// prepareRepository opens the repository for the control plane's backups, and creates it if necessary. Without
// --backup-credentials, it prints a warning and returns the zero value.
func (s *server) prepareRepository(ctx context.Context, set backupSettings) (backup.Repository, error) {
	if set.Credentials == "" {
		_, _ = fmt.Fprintln(s.env.Err, "Warning: without --backup-credentials, "+
			"the control plane has no scheduled backups, and is lost if this server is lost")

		return backup.Repository{}, nil
	}

	repository, err := set.repository()
	if err == nil {
		_, err = repository.ListOrCreate(ctx)
	}

	return repository, err
}

func (s *server) newToken(ctx context.Context, port string) (token string, err error) {
	err = s.call(ctx, port, jailapi.CreateToken, clusterapi.TokenRequest{Role: clusterapi.RoleNode, TTL: time.Hour}, &token)

	return token, err
}

func (s *server) invite(ctx context.Context, address string, count int) error {
	if count > 0 {
		s.printf("\nWithin an hour, run one of these lines on each other server:\n")
	}

	for range count {
		token, err := s.newToken(ctx, portOf(address))
		if err != nil {
			return err
		}

		s.printf("  keel cluster join %s --token %s\n", address, token)
	}

	return nil
}
