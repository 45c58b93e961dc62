package firewall

import (
	"errors"
	"fmt"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
)

// CheckProtocols returns an error if a program on the live host has a raw socket for an IP protocol without ports, such
// as VRRP or OSPF. Every ruleset drops these protocols, and that can do harm: if two keepalived instances no longer
// receive each other's VRRP packets, both claim the shared address.
func CheckProtocols(insp observe.Inspector) error {
	if !insp.Live {
		return nil
	}

	// The keys are IANA protocol numbers, in hexadecimal as /proc/net/raw prints them.
	names := map[string]string{
		"002F": "GRE",
		"0032": "ESP",
		"0033": "AH",
		"0058": "EIGRP",
		"0059": "OSPF",
		"0067": "PIM",
		"0070": "VRRP",
	}

	for _, table := range []string{"/proc/net/raw", "/proc/net/raw6"} {
		sockets := insp.ReadFile(table)
		if sockets.Failed() {
			return errors.New("cannot list the protocols that the ruleset would drop: " + sockets.Problem.Reason)
		}

		for _, line := range conf.Lines(sockets.Text) {
			_, columns, _ := strings.Cut(line, ":")
			// For a raw socket, the local address ends with the protocol number instead of a port.
			_, protocol, _ := strings.Cut(conf.FirstWord(columns), ":")

			if name := names[protocol]; name != "" {
				return fmt.Errorf("the ruleset would drop %s, which a program on this host uses: "+
					"find the program with ss -awp, then stop that program, or leave firewall.enabled off", name)
			}
		}
	}

	return nil
}
