package freebsd

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// directFrontends returns the frontends that pf serves.
func directFrontends(c driver.Cluster) (direct []driver.Frontend) {
	for _, frontend := range c.Frontends {
		if len(frontend.Replicas)+len(frontend.Draining) > 0 {
			direct = append(direct, frontend)
		}
	}

	return direct
}

// frontendRules returns lines of pf.conf(5). All replicas of a frontend have the same port.
func frontendRules(frontends []driver.Frontend) (text []byte) {
	for _, frontend := range frontends {
		if len(frontend.Replicas) == 0 {
			continue
		}

		var pool []string
		for _, replica := range frontend.Replicas {
			pool = append(pool, replica.Addr().String())
			text = appendHairpin(text, frontend.Protocol, replica)
		}

		text = fmt.Appendf(text, "rdr on %s inet proto %s from any to %s port %d -> { %s } port %d round-robin\n",
			apijail.DefaultBridge, frontend.Protocol, frontend.Address.Addr(), frontend.Address.Port(),
			strings.Join(pool, ", "), frontend.Replicas[0].Port())
	}

	return text
}

// configureFrontends needs no pf unless a service bypasses the proxy.
func (n network) configureFrontends(ctx context.Context, c driver.Cluster) error {
	wanted := directFrontends(c)

	stored, _, err := n.readRedirects()
	if err != nil || len(wanted)+len(stored.Frontends) == 0 {
		return err
	}

	loaded, err := n.anchorRules(ctx)
	if err != nil {
		return err
	}

	if stored.fingerprint(loaded) != stored.Loaded || !reflect.DeepEqual(wanted, stored.Frontends) {
		if err := n.updateRedirects(ctx, func(r *redirects) { r.Frontends = wanted }); err != nil {
			return err
		}
	}

	var errs []error
	if ended := driver.EndedFlows(stored.Frontends, wanted); len(ended) > 0 {
		errs = append(errs, n.endFlows(ctx, func(f flow) bool {
			tracked := driver.Flow{VIP: f.asked.Addr(), Replica: f.target.Addr(), UDP: f.protocol == "udp"}

			return slices.Contains(ended, tracked)
		}))
	}

	hasReplicas := func(frontend driver.Frontend) bool { return len(frontend.Replicas) > 0 }
	if slices.ContainsFunc(wanted, hasReplicas) {
		errs = append(errs, n.requireAnchor(ctx))
	}

	return errors.Join(errs...)
}

func (n network) requireAnchor(ctx context.Context) error {
	active, err := n.anchorActive(ctx)
	if err != nil || active {
		return err
	}

	return fmt.Errorf("pf is disabled or lacks rdr-anchor %q, so dataPath Kernel uses the relay and UDP fails: "+
		"run keel jail-agent preflight", anchor)
}
