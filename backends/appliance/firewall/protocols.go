package firewall

import (
	"errors"
	"fmt"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
)

// CheckProtocols returns an error if a program of a live host receives an IP protocol without ports, which
// every ruleset drops. Two keepalived that no longer hear each other both take their shared address.
func CheckProtocols(h observe.Inspector) error {
	if !h.Live {
		return nil
	}

	// By their IANA numbers, in hexadecimal as in the tables of proc(5).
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
		sockets := h.ReadFile(table)
		if sockets.Failed() {
			return errors.New("cannot list the protocols that the ruleset would drop: " + sockets.Problem.Reason)
		}

		for _, line := range conf.Lines(sockets.Text) {
			_, columns, _ := strings.Cut(line, ":")
			_, protocol, _ := strings.Cut(conf.FirstWord(columns), ":") // in the place of the local port

			if name := names[protocol]; name != "" {
				return fmt.Errorf("the ruleset would drop %s, which a program of this host receives (see ss -awp): "+
					"stop that program, or leave firewall.enabled off", name)
			}
		}
	}

	return nil
}
