package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/agent/member"
	"github.com/tlspu/keel/backends/jail/agent/proxy"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

type clusterSettings struct {
	Join           []string `flag:"join" usage:"HOST:PORT of each control plane of the cluster to join; the agent remembers these addresses after joining"`
	Token          string   `flag:"token" usage:"single-use token for joining a cluster, as printed by keel cluster token"`
	Advertise      string   `flag:"advertise-addr" usage:"HOST:PORT at which the cluster reaches this process; HOST is an IP address; default: the address from which this host reaches the control plane, with port 7621"`
	CapacityCPU    string   `flag:"capacity-cpu" usage:"number of CPU cores that the cluster may allocate to jails on this node; default: all"`
	CapacityMemory string   `flag:"capacity-memory" usage:"amount of memory that the cluster may allocate to jails on this node; default: all"`
}

const (
	nodePort         = 7621
	heartbeatTimeout = 3 * time.Second
)

// The files that a cluster node keeps in its state directory, relative to that directory.
const (
	CredentialsFile  = "/cluster-credentials.json"
	ClusterStateFile = "/cluster-state.json"
)

func (s clusterSettings) capacity() (r clusterapi.Resources, err error) {
	r.CPU, err = apijail.CPU(cmp.Or(s.CapacityCPU, strconv.Itoa(runtime.NumCPU()))).Percent()
	if err != nil {
		return r, report.Invalid(fmt.Errorf("capacity-cpu %q %w", s.CapacityCPU, err))
	}

	if s.CapacityMemory == "" {
		r.Memory, err = physicalMemory()
		return r, err
	}

	r.Memory, err = apijail.Memory(s.CapacityMemory).Bytes()
	if err != nil {
		return r, report.Invalid(fmt.Errorf("capacity-memory %q %w", s.CapacityMemory, err))
	}

	return r, nil
}

// NodeAddress returns the address at which the cluster reaches this node. That is the advertised address, if one is
// given. Otherwise it is the local IP address from which the host would connect to one of the servers, with the default
// port. IPv4 is preferred.
func NodeAddress(advertise string, servers []string) (address netip.AddrPort, err error) {
	if advertise != "" {
		return netip.ParseAddrPort(advertise)
	}

	for server := range strings.SplitSeq(strings.Join(servers, ","), ",") {
		if _, _, err := net.SplitHostPort(server); err != nil && server != "" {
			return address, fmt.Errorf("%s lacks the control plane's port: add the port, as in %s",
				server, net.JoinHostPort(server, "7620"))
		}

		var conn net.Conn
		conn, err = net.DialTimeout("udp4", server, heartbeatTimeout)
		if err != nil {
			conn, err = net.DialTimeout("udp", server, heartbeatTimeout)
		}
		if err == nil {
			return netip.AddrPortFrom(conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap(), nodePort), conn.Close()
		}
	}

	return address, err
}

// join joins a cluster with a token, or loads the credentials that an earlier join has saved. It also opens the node's
// listener and its service proxy, and returns the options for a [member.Member]. It returns nil for a standalone host.
func (a *agent) join(ctx context.Context, s clusterSettings, dir, name string) (*member.Options, error) {
	path := dir + CredentialsFile
	saved, err := clusterclient.Load(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	if saved.Certificate == nil && len(s.Join) == 0 && s.Token == "" {
		// If the host has left a cluster, the service proxy may still be running.
		proxy.Process{Socket: dir + proxySocket}.Stop(ctx)

		return nil, nil
	}

	if len(s.Join) == 0 {
		s.Join = saved.Servers
	}

	o := &member.Options{StateFile: dir + ClusterStateFile, Platform: platform(a.drv), Log: a.log, Now: a.env.Now}
	o.Capacity, err = s.capacity()
	if err != nil {
		return nil, err
	}

	o.Address, err = NodeAddress(s.Advertise, s.Join)
	if err != nil && s.Advertise == "" && saved.Address.IsValid() {
		// A DNS or routing outage must not keep the agent from starting.
		o.Address = lastAddress(saved, o.StateFile)
	} else if err != nil {
		return nil, report.Invalid(fmt.Errorf("determine this node's address: %w: check --join and --advertise-addr",
			err))
	}

	a.nodeListener, err = listenAsNode(o.Address, saved.Certificate != nil, a.log)
	if err != nil {
		return nil, fmt.Errorf("advertise-addr: %w", err)
	}

	a.close = append(a.close, func() { _ = a.nodeListener.Close() })
	o.Address = netip.AddrPortFrom(o.Address.Addr(), uint16(a.nodeListener.Addr().(*net.TCPAddr).Port))
	if s.Token != "" || saved.Certificate == nil {
		saved, err = a.redeem(ctx, s, path, name, o.Address)
		if err != nil {
			return nil, fmt.Errorf("join the cluster: %w", err)
		}
	}

	if saved.Name != name {
		return nil, report.Invalid(fmt.Errorf(
			"%s belongs to node %s, not %s: set --node-id, or remove the file if it was copied from another host",
			path, saved.Name, name))
	}

	saved.Servers = s.Join
	o.Name = name
	o.Subnet = saved.Subnet
	o.TunnelKey = saved.TunnelKey
	o.NoTunnel = a.whyNoTunnel(ctx)
	o.RequireTunnel = a.drv.RequireTunnel
	a.cluster = s

	o.Client = clusterclient.New(saved, path, heartbeatTimeout)
	o.Proxy, err = a.openProxy(ctx, dir)

	return o, err
}

func (a *agent) whyNoTunnel(ctx context.Context) string {
	node, err := a.describeHost(ctx)

	return cmp.Or(report.OneLine(err), node.NoTunnel)
}

func (a *agent) describeHost(ctx context.Context) (clusterapi.NodeInfo, error) {
	if a.drv.DescribeHost == nil {
		return clusterapi.NodeInfo{}, nil
	}

	return a.drv.DescribeHost(ctx)
}

// lastAddress returns the address that the cluster last published for this node. If there is none, it returns the
// address with which the node joined.
func lastAddress(saved clusterclient.Context, stateFile string) netip.AddrPort {
	// If the file is unreadable, the member reports that later.
	network, _ := member.SavedNetwork(stateFile, pki.Fingerprint(saved.Issuer()))

	return netip.AddrPortFrom(cmp.Or(network.Routes[saved.Subnet].Address, saved.Address.Addr()), saved.Address.Port())
}

func (a *agent) redeem(
	ctx context.Context, s clusterSettings, path, name string, address netip.AddrPort,
) (joined clusterclient.Context, err error) {
	node, err := a.describeHost(ctx)
	if err != nil {
		return joined, err
	}

	node.Address = address

	return clusterclient.Join(ctx, path, s.Join, s.Token, name, node)
}

// awaitNewAddress watches for a change of the node's IP address. It returns an error when the host has lost the given
// address and has another default address instead. The agent then exits. After its restart, it listens on the new
// address and reports it to the cluster. An address that is set with advertise-addr never changes. The result is nil
// when ctx is done.
func (s clusterSettings) awaitNewAddress(ctx context.Context, own netip.Addr) error {
	for wait.Sleep(ctx, 2*time.Second) == nil {
		if s.Advertise != "" || !member.LacksAddress(own) {
			continue
		}

		if next, err := NodeAddress(s.Advertise, s.Join); err == nil && next.Addr() != own {
			return fmt.Errorf("the node's address has changed from %s to %s: "+
				"the agent exits and must be started again, which its system service does automatically",
				own, next.Addr())
		}
	}

	return nil
}

// listenAsNode opens the node's TCP listener. If the port is taken and the host is already a member of the cluster, it
// falls back to a random port, which the heartbeats report to the control plane. Without the fallback, any local user
// could keep the node's jails from starting by taking the port.
func listenAsNode(address netip.AddrPort, isMember bool, log *slog.Logger) (net.Listener, error) {
	listener, err := net.Listen("tcp", address.String())
	if err == nil || !isMember {
		return listener, err
	}

	listener, otherErr := net.Listen("tcp", netip.AddrPortFrom(address.Addr(), 0).String())
	if otherErr != nil {
		return nil, err
	}

	log.Error("the port of advertise-addr is taken; using another, which a firewall may block, until the agent restarts", "err", err)

	return listener, nil
}

func platform(d driver.Driver) string {
	return cmp.Or(d.OS, "memory") + "/" + runtime.GOARCH
}
