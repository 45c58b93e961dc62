package ingress

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/manager"
)

// KeepServing makes the Controller of a cluster node also serve the Ingresses that the host had before it joined the
// cluster. Call it before the Controller runs.
func (s *Standalone) KeepServing(manager *manager.Manager, c *Controller) {
	s.node = c
	c.kept = func() (*desired, error) {
		record, err := s.load()
		if err != nil {
			return nil, err
		}

		return record.desired(manager.BackendOf).withPasswords(manager.Secrets.Lookup), nil
	}
}

// withKept returns the cluster's desired state together with the Ingresses that the host had before it joined the
// cluster. If both have an Ingress for the same host name, such as example.com, the cluster's Ingress serves that name.
// The older Ingress continues to serve its other host names.
func (c *Controller) withKept(cluster *desired) (*desired, error) {
	if c.kept == nil {
		return cluster, nil
	}

	kept, err := c.kept()
	if err != nil || len(kept.Ingresses) == 0 {
		return cluster, err
	}

	own := kept.Ingresses
	kept.Ingresses = map[string]clusterapi.IngressAssignment{}

	for name, assignment := range own {
		left, _ := cluster.divideHosts(assignment.Ingress.Spec.Hosts())
		if len(left) == 0 {
			continue
		}

		if _, isTaken := cluster.Ingresses[name]; isTaken {
			name = spareName(name)
		}

		assignment.Ingress = new(*assignment.Ingress)
		assignment.Ingress.Metadata.Name = name
		assignment.Ingress.Spec.Host = left[0]
		assignment.Ingress.Spec.Aliases = left[1:]
		assignment.Ingress.Spec.Redirects = redirectsOf(left, assignment.Ingress.Spec.Redirects)
		kept.Ingresses[name] = assignment
	}

	maps.Copy(kept.Ingresses, cluster.Ingresses)
	kept.Position = cluster.Position
	kept.services = cluster.services
	kept.ofCluster = cluster.Ingresses

	return kept, nil
}

// redirectsOf filters a list of redirects. It keeps all redirects from a path, but keeps a redirect
// from a host name only if that name is in hosts.
func redirectsOf(hosts []string, all []apijail.Redirect) []apijail.Redirect {
	return slices.DeleteFunc(slices.Clone(all), func(r apijail.Redirect) bool {
		return !r.MatchesPath() && !slices.Contains(hosts, strings.ToLower(r.From))
	})
}

// spareName returns a substitute name for one of the host's own Ingresses. The host uses it when the cluster has
// assigned an Ingress with the same name.
func spareName(name string) string { return fmt.Sprintf("local-%.6x", sha256.Sum256([]byte(name))) }

// divideHosts splits host names into those that no desired Ingress uses, and those that are taken.
func (d *desired) divideHosts(hosts []string) (free, taken []string) {
	var served []string

	for _, assignment := range d.Ingresses {
		if assignment.Ingress != nil {
			served = append(served, assignment.Ingress.Spec.Hosts()...)
		}
	}

	for _, host := range hosts {
		if slices.Contains(served, host) {
			taken = append(taken, host)
		} else {
			free = append(free, host)
		}
	}

	return free, taken
}

// withOwnNames returns a copy of a report in which the Ingresses that are stored on this host appear under their real
// names. Such an Ingress is served under a substitute name if the cluster has an Ingress of the same name.
func (r standaloneRecord) withOwnNames(served clusterapi.IngressReport) clusterapi.IngressReport {
	served.States = maps.Clone(served.States)

	for name := range r.Ingresses {
		if state, exists := served.States[spareName(name)]; exists {
			served.States[name] = state
			delete(served.States, spareName(name))
		}
	}

	return served
}

// noteTakenHosts adds a message to the status of one of the host's own Ingresses if an Ingress of the cluster has taken
// over some of its host names.
func (s *Standalone) noteTakenHosts(status clusterapi.Ingress) clusterapi.Ingress {
	if s.node == nil || s.node.desired.Load() == nil {
		return status
	}

	if _, taken := s.node.desired.Load().divideHosts(status.Hosts); len(taken) > 0 {
		status.Message = "an ingress of the cluster has taken over " + strings.Join(taken, ", ")
	}

	return status
}

// isLocal reports whether an Ingress is stored on this host, and was not assigned by a cluster. Its backends are then
// jails of this host, and not Services.
func (d *desired) isLocal(name string) bool {
	_, isAssigned := d.ofCluster[name]

	return d.jails != nil && !isAssigned
}

// enterSubnet removes the nginx jail if it has to serve an Ingress of the cluster, but still has an
// IP address from before the host joined. From that address nginx cannot reach other nodes. The
// Controller later creates the jail again, with an address in the node's subnet.
func (c *Controller) enterSubnet(ctx context.Context, want *desired) error {
	address, _ := netip.ParseAddr(c.nginx.server.status().Address) // invalid if the jail does not exist
	isOutside := c.options.Subnet.IsValid() && address.IsValid() && !c.options.Subnet.Contains(address)

	for name := range want.Ingresses {
		if isOutside && !want.isLocal(name) {
			return c.nginx.shutDown(ctx)
		}
	}

	return nil
}
