package jail

import (
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// checkOverlap fails if a link's subnet overlaps that of another interface. The bridge would
// take over that interface's route, and possibly its router's address.
func checkOverlap(network driver.Net, link driver.Link) error {
	for _, name := range slices.Sorted(maps.Keys(network.Host)) {
		if i := slices.IndexFunc(network.Host[name], link.Address.Overlaps); i >= 0 {
			return refuse(driver.ErrExists,
				"subnet %s overlaps %s of the host's interface %s: choose an unused subnet in spec.network.address, "+
					"or with the agent's setting subnet in /etc/keel/keel.yaml",
				link.Address.Masked(), network.Host[name][i], name)
		}
	}

	return nil
}

// checkPorts fails if a program of the host listens on one of the ports. Forwarding would
// silently divert its traffic.
func (o *Options) checkPorts(ports []apijail.Port) error {
	if o.Driver.OS == "" {
		return nil
	}

	for _, port := range ports {
		err := tryPort(port)

		// Linux also refuses the wildcard address if a service has this port on its virtual IP.
		if err != nil && port.HostIP == "" && o.Driver.OS == "linux" {
			err = tryEachAddress(port)
		}

		if err != nil {
			return refuse(driver.ErrExists, "host port %d/%s is not available: %v: choose another hostPort or hostIP",
				port.HostPort, port.Network(), err)
		}
	}

	return nil
}

func tryPort(port apijail.Port) (err error) {
	address := net.JoinHostPort(port.HostIP, strconv.Itoa(port.HostPort))

	var socket io.Closer
	if port.Network() == "udp" {
		socket, err = net.ListenPacket("udp4", address)
	} else {
		socket, err = net.Listen("tcp4", address)
	}

	if err != nil {
		return err
	}

	return socket.Close()
}

// tryEachAddress tries a port on all addresses but the virtual IPs, which are never forwarded.
func tryEachAddress(port apijail.Port) error {
	interfaces, err := net.Interfaces()
	if err != nil {
		return err
	}

	for _, iface := range interfaces {
		addresses, err := iface.Addrs()
		if err != nil {
			return err
		}

		for _, address := range addresses {
			prefix, _ := netip.ParsePrefix(address.String())
			virtual := iface.Name == apijail.DefaultBridge && prefix.IsSingleIP()
			if !prefix.Addr().Is4() || virtual {
				continue
			}

			port.HostIP = prefix.Addr().String()
			if err := tryPort(port); err != nil {
				return err
			}
		}
	}

	return nil
}
