package freebsd

import (
	"fmt"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver/freebsd/pf"
)

// frontendRules returns the pf.conf(5) rules that distribute the connections to each frontend among its replicas. It
// relies on all replicas of a frontend having the same port.
func frontendRules(c pf.Cluster) (text []byte) {
	for _, frontend := range c.Frontends {
		if len(frontend.Replicas) == 0 {
			continue
		}

		var pool []string
		for _, replica := range frontend.Replicas {
			pool = append(pool, replica.Addr().String())
			text = appendHairpin(text, frontend.Protocol, replica)
		}

		text = fmt.Appendf(text, "rdr on %s inet proto %s from any to %s port %d tag %s -> { %s } port %d round-robin\n",
			apijail.DefaultBridge, frontend.Protocol, frontend.Address.Addr(), frontend.Address.Port(), pf.Anchor,
			strings.Join(pool, ", "), frontend.Replicas[0].Port())
	}

	return text
}
