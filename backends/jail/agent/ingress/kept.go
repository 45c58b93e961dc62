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
	"github.com/tlspu/keel/backends/jail/manager"
)

// KeepServing makes the Controller of a node also serve the Ingresses that its host had before it joined the
// cluster. Call it before the Controller runs.
func (s *Standalone) KeepServing(manager *manager.Manager, c *Controller) {
	s.node = c
	c.kept = func() (*desired, error) {
		record, err := s.load()
		if err != nil {
			return nil, err
		}

		return record.desired(manager.BackendOf), nil
	}
}

// withKept adds the host's own Ingresses to those of the cluster. They release only the hosts that the cluster serves.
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
		kept.Ingresses[name] = assignment
	}

	maps.Copy(kept.Ingresses, cluster.Ingresses)
	kept.Position = cluster.Position
	kept.services = cluster.services
	kept.ofCluster = cluster.Ingresses

	return kept, nil
}

// spareName is the one under which a host serves its own Ingress beside a namesake of the cluster.
func spareName(name string) string { return fmt.Sprintf("local-%.6x", sha256.Sum256([]byte(name))) }

// divideHosts returns the hosts that none of the Ingresses has, and the others.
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

// withOwnNames undoes spareName in a report.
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

// noteTakenHosts completes the status of one of the host's own Ingresses.
func (s *Standalone) noteTakenHosts(status clusterapi.Ingress) clusterapi.Ingress {
	if s.node == nil || s.node.desired.Load() == nil {
		return status
	}

	if _, taken := s.node.desired.Load().divideHosts(status.Hosts); len(taken) > 0 {
		status.Message = "an ingress of the cluster has taken over " + strings.Join(taken, ", ")
	}

	return status
}

// isLocal reports whether the backends of an Ingress are jails of this host, and not services.
func (d *desired) isLocal(name string) bool {
	_, isAssigned := d.ofCluster[name]

	return d.jails != nil && !isAssigned
}

// enterSubnet replaces an nginx from before the host joined, once it has an Ingress of the cluster. With its old
// address it would reach no other node.
func (c *Controller) enterSubnet(ctx context.Context, want *desired) error {
	address, _ := netip.ParseAddr(c.nginx.server.status().Address) // there may be no jail
	isOutside := c.options.Subnet.IsValid() && address.IsValid() && !c.options.Subnet.Contains(address)

	for name := range want.Ingresses {
		if isOutside && !want.isLocal(name) {
			return c.nginx.shutDown(ctx)
		}
	}

	return nil
}
