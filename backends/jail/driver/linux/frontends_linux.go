package linux

import (
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/netthread"
)

// addFrontends sends new flows to a virtual IP to a replica, or else to the proxy.
func (f firewall) addFrontends(r ruleset) {
	relay := r.chain("relay", "", nil, nil)
	direct := r.chain("direct", "", nil, nil)

	for i, frontend := range f.Frontends {
		toFrontend := matchFrontend(frontend)

		// The proxy relays no UDP. Such a packet is dropped, so that the next one can choose a replica.
		if frontend.Protocol == "tcp" || frontend.Address.Addr() == clusterapi.DNSAddress(f.Services) {
			relay(toFrontend, redirect(frontend.Address.Addr(), driver.RelayPort))
		}

		if len(frontend.Replicas) > 0 {
			chain := fmt.Sprint("frontend-", i)
			f.addReplicas(r.chain(chain, "", nil, nil), frontend)
			direct(toFrontend, verdict(expr.VerdictJump, chain))
		}
	}

	toVIP := matchSubnet(destinationOffset, f.Services)

	fromJails := r.chain(
		"from-jails",
		nftables.ChainTypeNAT,
		nftables.ChainHookPrerouting,
		nftables.ChainPriorityNATDest,
	)

	fromJails(toVIP, matchFromDefaultBridge(), verdict(expr.VerdictJump, "direct"))
	fromJails(toVIP, matchFromDefaultBridge(), verdict(expr.VerdictJump, "relay"))

	// The host's source address is the virtual IP itself, to which no replica could reply.
	fromHost := r.chain("from-host", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest)
	fromHost(toVIP, verdict(expr.VerdictJump, "relay"))
}

func matchFrontend(frontend driver.Frontend) []expr.Any {
	address := frontend.Address

	return slices.Concat(matchDestination(address.Addr().AsSlice()), matchPort(frontend.Protocol, address.Port()))
}

// addReplicas lets each of n replicas take one of n flows.
func (f firewall) addReplicas(rule addRule, frontend driver.Frontend) {
	replicas := frontend.Replicas

	// A bridge sends no packet back to where it came from. A replica needs the proxy to reach itself, and
	// for UDP it gets its neighbour in the list.
	for i, replica := range replicas {
		fromReplica := matchSource(netip.PrefixFrom(replica.Addr(), 32))
		neighbour := replicas[(i+1)%len(replicas)]

		switch {
		case !f.Subnet.Contains(replica.Addr()):
		case frontend.Protocol == "udp" && neighbour != replica:
			rule(fromReplica, redirect(neighbour.Addr(), neighbour.Port()))
		default:
			rule(fromReplica, verdict(expr.VerdictReturn, ""))
		}
	}

	for i, replica := range replicas {
		counter := &expr.Numgen{Register: 1, Type: unix.NFT_NG_INCREMENTAL, Modulus: uint32(len(replicas) - i)}
		rule(matchFrom(counter, make([]byte, 4)), redirect(replica.Addr(), replica.Port()))
	}
}

// filtersBridges reports whether br_netfilter is loaded and enabled.
func filtersBridges() bool {
	enabled, _ := os.ReadFile("/proc/sys/net/bridge/bridge-nf-call-iptables") // masquerading works in any case

	return string(enabled) == "1\n"
}

// clearFlows makes the next packet of a connection choose a replica anew, which resets a TCP
// connection. It is best effort, like forgetUDPFlows.
func clearFlows(flows []driver.Flow) {
	if len(flows) > 0 {
		_, _ = netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, flowFilter(flows))
	}
}

type flowFilter []driver.Flow

func (f flowFilter) MatchConntrackFlow(tracked *netlink.ConntrackFlow) bool {
	vip, _ := netip.AddrFromSlice(tracked.Forward.DstIP)
	replica, _ := netip.AddrFromSlice(tracked.Reverse.SrcIP)
	isUDP := tracked.Forward.Protocol == unix.IPPROTO_UDP

	return slices.Contains(f, driver.Flow{VIP: vip.Unmap(), Replica: replica.Unmap(), UDP: isUDP})
}

// shortenKeepAlive changes the network namespace of a process, unless that is the host's.
func shortenKeepAlive(pid int) error {
	return netthread.Run(func(host *os.File) error { return setKeepAlive(host, pid) })
}

// setKeepAlive leaves the calling thread in the network namespace of the process.
func setKeepAlive(host *os.File, pid int) error {
	jail, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return err
	}
	defer jail.Close() //nolint:errcheck // read-only

	hostInfo, hostErr := host.Stat()
	jailInfo, jailErr := jail.Stat()
	if hostErr != nil || jailErr != nil || os.SameFile(hostInfo, jailInfo) {
		return fmt.Errorf("process %d is not known to be in a jail", pid)
	}

	if err := unix.Setns(int(jail.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("enter the network of process %d: %w", pid, err)
	}

	for setting, value := range map[string]string{"time": "3", "intvl": "1", "probes": "5"} {
		err := os.WriteFile("/proc/sys/net/ipv4/tcp_keepalive_"+setting, []byte(value), 0)
		if err != nil {
			return err
		}
	}

	return nil
}
