package firewall

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
)

// Ports returns the ports to which the ruleset accepts new connections on all interfaces.
func (r Ruleset) Ports(protocol string) (ports []int) {
	for _, statement := range r {
		set, ok := strings.CutPrefix(statement, protocol+" dport ")
		if !ok {
			continue
		}

		for _, word := range conf.Words(strings.ReplaceAll(set, ",", " ")) {
			if port, err := strconv.Atoi(word); err == nil {
				ports = append(ports, port)
			}
		}
	}

	return ports
}

// Opens reports whether the ruleset accepts new connections to a port on all interfaces.
func (r Ruleset) Opens(protocol string, port int) bool {
	return slices.Contains(r.Ports(protocol), port)
}

// Closed returns the listening sockets whose ports the ruleset does not open on all interfaces. Sockets on a loopback
// address and the DHCPv6 client are not included. Closed returns nil unless insp inspects the live system.
func (r Ruleset) Closed(ctx context.Context, insp observe.Inspector) ([]observe.Listener, error) {
	const dhcpv6Client = 546

	if !insp.Live {
		return nil, nil
	}

	listeners, problem := insp.Listeners(ctx)
	if problem != nil {
		return nil, errors.New("cannot list the ports that the ruleset would close: " + problem.Reason)
	}

	return slices.DeleteFunc(listeners, func(l observe.Listener) bool {
		isDHCP := l.Protocol == "udp" && l.Port == dhcpv6Client
		return l.Address.IsLoopback() || isDHCP || r.Opens(l.Protocol, l.Port)
	}), nil
}

// CheckTunnels returns an error if the ruleset closes the port of a tunnel, which may be the only way to reach sshd.
// Pass the sockets that Ruleset.Closed has returned.
func (r Ruleset) CheckTunnels(ctx context.Context, insp observe.Inspector, closed []observe.Listener) error {
	dialing, err := r.checkWireGuardFiles(ctx, insp)
	if err != nil {
		return err
	}

	daemons := []string{"wireguard", "boringtun", "openvpn", "tincd", "nebula", "charon", "ocserv"}

	for _, l := range closed {
		isDaemon := slices.ContainsFunc(daemons, func(name string) bool {
			return strings.HasPrefix(l.Process, name)
		})

		if isDaemon && !slices.Contains(dialing, fmt.Sprint(l.Port)) {
			return errTunnel(l.String())
		}
	}

	// The socket of an in-kernel WireGuard device belongs to no process, so ask wg(8) for the ports. If wg fails and
	// the host has such a device, assume that any closed UDP socket without a process is the tunnel's.
	ports := insp.Query(ctx, "wg", "show", "all", "listen-port")

	inKernel := slices.IndexFunc(closed, func(l observe.Listener) bool {
		return l.Protocol == "udp" && l.PID == 0
	})

	if !ports.OK() && inKernel >= 0 && hasWireGuardDevice(insp) {
		return errTunnel(closed[inKernel].String())
	}

	for _, line := range conf.Lines(ports.Text) {
		device, port, _ := strings.Cut(line, "\t")
		isClosed := slices.ContainsFunc(closed, func(l observe.Listener) bool {
			return l.Protocol == "udp" && fmt.Sprint(l.Port) == port
		})

		if isClosed && !slices.Contains(dialing, port) {
			return errTunnel(fmt.Sprintf("udp port %s (%s)", port, device))
		}
	}

	return nil
}

func hasWireGuardDevice(insp observe.Inspector) bool {
	names, _ := insp.Glob(sysfs + "*/uevent")

	return slices.ContainsFunc(names, func(name string) bool {
		return slices.Contains(conf.Lines(insp.ReadFile(name).Text), "DEVTYPE=wireguard")
	})
}

// checkWireGuardFiles returns an error if the ruleset closes the ListenPort of a tunnel in /etc/wireguard that is up or
// starts at boot.
//
// A tunnel that has no ListenPort and connects to a peer's endpoint uses a random port. That port need not be open,
// because the peer's replies belong to an established connection. The function returns these random ports.
func (r Ruleset) checkWireGuardFiles(ctx context.Context, insp observe.Inspector) (dialing []string, err error) {
	names, problem := insp.Glob("/etc/wireguard/*.conf")
	if problem != nil {
		return nil, errors.New(problem.Reason)
	}

	for _, name := range names {
		device := strings.TrimSuffix(path.Base(name), ".conf")
		link := "/etc/systemd/system/multi-user.target.wants/wg-quick@" + device + ".service"

		inUse, _ := insp.Exists("/sys/class/net/"+device, link)

		config, err := conf.ParseWireGuard(insp.ReadFile(name).Text)
		if !inUse || err != nil {
			continue
		}

		dialsOut := slices.ContainsFunc(config.Peers, func(p conf.Peer) bool { return p.Endpoint != "" })
		if config.ListenPort == 0 && dialsOut {
			dialing = append(dialing, conf.FirstWord(insp.Query(ctx, "wg", "show", device, "listen-port").Text))
		} else if config.ListenPort > 0 && !r.Opens("udp", config.ListenPort) {
			return nil, errTunnel(fmt.Sprintf("udp port %d (%s)", config.ListenPort, device))
		}
	}

	return dialing, nil
}

func errTunnel(listener string) error {
	return fmt.Errorf(
		"the ruleset would close the tunnel on %s: declare the port in network.overlay.wireguard, "+
			"or with expose: public in a manifest",
		listener)
}
