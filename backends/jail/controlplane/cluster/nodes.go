package cluster

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/heartbeat"
	"github.com/tlspu/keel/backends/jail/controlplane/identity"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/core/report"
)

// Nodes handles the API requests about nodes, such as cordon, drain and remove.
type Nodes struct {
	state      *state.State
	identities *identity.Registry
	monitor    *heartbeat.Monitor
	timing     heartbeat.Timing
}

// Join redeems the join token of a node or a user. It returns the token's role and, for a node, the node's subnet.
func (c *Cluster) Join(request clusterapi.JoinRequest, now time.Time) (role string, subnet netip.Prefix, err error) {
	node := c.state.Nodes[request.Name]

	joining, err := c.identities.CheckJoin(request, node != nil, now)
	if err != nil {
		return "", subnet, err
	}

	if joining.Role == clusterapi.RoleNode {
		subnet, err = c.Nodes().subnetFor(request)
		if err != nil {
			return "", subnet, err
		}
	}

	previous, _ := c.identities.Get(request.Name) // zero for a new name
	// Store the new address and tunnel key first, so that a revoked node does not get its route back with its old key.
	if node != nil {
		c.monitor.Rejoin(node, request.Address, request.TunnelKey)
	}

	// The lost machine may still exist, and return with the old key.
	if node != nil && node.Lost && previous.Identity != joining {
		c.identities.Dismiss(node.Name)
	}

	c.identities.Redeem(request.Secret, joining, now)

	if node != nil && previous.Identity != joining {
		c.monitor.SetRevoked(node, false)

		c.state.Events.Record(
			"node/"+node.Name,
			clusterapi.NodeKeyReplaced,
			"the node has joined again with a new key, and keeps its volumes",
		)
	}

	if joining.Role == clusterapi.RoleNode && node == nil {
		node = c.state.AddNode(state.NodeRecord{
			Name:      request.Name,
			Address:   request.Address,
			Subnet:    subnet,
			TunnelKey: request.TunnelKey,
		})
		c.monitor.Add(node)
	}

	return joining.Role, subnet, nil
}

// Revoke invalidates the certificates of a user or a node. A node's route and endpoints are removed. Its volumes remain
// recorded, so that the node can join again with a new key.
func (c *Cluster) Revoke(name string) (changed bool, err error) {
	node := c.state.Nodes[name]
	if node != nil {
		c.state.FencedSubnets.Add(node)
	}

	changed, err = c.identities.Revoke(name)
	if node != nil && node.Lost {
		c.identities.Dismiss(name)
	}

	if changed && node != nil {
		c.monitor.SetRevoked(node, true)
		c.state.Events.Record("node/"+name, clusterapi.NodeRevoked, "the node's route and service endpoints were removed")
	}

	return changed, err
}

// RevokeAndList revokes a user or node, and lists the users and nodes that it has created. With cascade, it revokes
// those too, unless that would revoke the caller.
func (c *Cluster) RevokeAndList(name, caller string, cascade bool) (clusterapi.Revocation, error) {
	result := clusterapi.Revocation{Created: c.identities.CreatedBy(name)}
	names := []string{name}

	for _, created := range result.Created {
		switch {
		case !cascade:
		case created.Name == caller:
			return clusterapi.Revocation{}, jailapi.Conflict.Errorf("nothing was revoked, because --cascade would revoke "+
				"your own user %s: leave out --cascade, and revoke the listed users and nodes by name", caller)
		default:
			names = append(names, created.Name)
		}
	}

	for _, name := range names {
		changed, err := c.Revoke(name)
		if err != nil {
			return clusterapi.Revocation{}, err
		}

		result.Changed = result.Changed || changed
	}

	return result, nil
}

func (n Nodes) subnetFor(request clusterapi.JoinRequest) (netip.Prefix, error) {
	if err := n.state.CheckHost(request); err != nil {
		return netip.Prefix{}, err
	}

	if node := n.state.Nodes[request.Name]; node != nil {
		return node.Subnet, nil
	}

	return n.state.FreeSubnet(request.Name, request.Subnet)
}

func (n Nodes) find(name string) (*state.Node, error) {
	node := n.state.Nodes[name]
	if node == nil {
		return nil, clusterapi.Missing("node", name)
	}

	return node, nil
}

func (n Nodes) edit(name string, change func(*state.NodeRecord)) (changed bool, err error) {
	node, err := n.find(name)
	if err != nil {
		return false, err
	}

	record := node.NodeRecord
	change(&record)

	return n.state.UpdateNode(node, record), nil
}

// Cordon prevents new jails from being placed on a node.
func (n Nodes) Cordon(name string) (changed bool, err error) {
	return n.edit(name, func(record *state.NodeRecord) {
		record.Cordoned = true
	})
}

// Uncordon undoes Cordon and stops a drain.
func (n Nodes) Uncordon(name string) (changed bool, err error) {
	return n.edit(name, func(record *state.NodeRecord) {
		record.Cordoned = false
		record.Draining = false
	})
}

// Drain cordons a node and starts moving its jails to other nodes, except for those that cannot move, for example
// because they would lose data.
func (n Nodes) Drain(name string) (changed bool, err error) {
	return n.edit(name, func(record *state.NodeRecord) {
		record.Cordoned = true
		record.Draining = true
	})
}

// maxLabels is the maximum number of labels on a node.
const maxLabels = 64

// Label changes the labels of a node. Jails that are already on the node remain there, even if their nodeSelector no
// longer matches.
func (n Nodes) Label(name string, request clusterapi.LabelRequest) (changed bool, err error) {
	node, err := n.find(name)
	if err != nil {
		return false, err
	}

	labels := node.Labels.Map()
	for _, key := range request.Remove {
		delete(labels, key)
	}

	for _, key := range state.SortedKeys(request.Set) {
		labels[key] = request.Set[key]

		if err := apijail.CheckLabel(key, labels[key]); err != nil {
			return false, jailapi.Invalid.Errorf("label %q %v", key+"="+labels[key], err)
		}
	}

	if len(labels) > maxLabels {
		return false, jailapi.Invalid.Errorf("node %s would have more than %d labels: remove some", name, maxLabels)
	}

	record := node.NodeRecord
	record.Labels = state.NewLabels(labels)

	changed = n.state.UpdateNode(node, record)
	if changed {
		n.state.Events.Record("node/"+name, clusterapi.NodeLabelled, "its labels are now %q", record.Labels)
	}

	return changed, nil
}

// DeclareLost marks a dead node as lost, which removes its route and its endpoints. If the node returns, it gets no
// traffic until it has stopped the jails that were moved to other nodes.
func (n Nodes) DeclareLost(name string) (changed bool, err error) {
	node, err := n.find(name)
	if err != nil || node.Lost {
		return false, err
	}

	if node.Status != clusterapi.Dead {
		return false, jailapi.Conflict.Errorf(
			"node %s is %s, and only a Dead node can be declared lost: to retire a working node, drain it",
			name, node.Status)
	}

	n.state.FencedSubnets.Add(node)
	n.monitor.SetLost(node)

	if node.Revoked {
		n.identities.Dismiss(name)
	}

	n.state.Events.Record("node/"+name, clusterapi.NodeLost, "the node's route and service endpoints were removed")

	// Review the volumes now, because a recovery may be requested before the next Tick.
	reviewVolumes(n.state, n.timing.NodeTimeout)

	return true, nil
}

// Remove deletes a dead node from the cluster. It revokes the node, forgets its jails and volumes, and unassigns its
// Ingresses. The node's stateful replicas then start with empty volumes unless there are backups. Remove therefore
// refuses a node whose volumes contain data, unless discardVolumes is set.
func (n Nodes) Remove(name string, discardVolumes bool) (changed bool, err error) {
	node, err := n.find(name)
	if err != nil {
		return false, err
	}

	if node.Status != clusterapi.Dead {
		return false, jailapi.Conflict.Errorf(
			"node %s is %s: drain it, stop its agent and wait until it is Dead", name, node.Status)
	}

	volumes := n.volumesWithData(name)
	if len(volumes) > 0 && !discardVolumes {
		return false, jailapi.Conflict.Errorf(
			"node %s has the volumes %s: to keep them, let the node join again with keel cluster token --node %[1]s, "+
				"or run keel cluster declare-lost %[1]s and keel volume restore; to discard their data, "+
				"add --discard-volumes",
			name, strings.Join(volumes, ", "))
	}

	n.state.FencedSubnets.Add(node)

	if err := n.identities.Remove(name); err != nil {
		return false, err
	}

	n.monitor.SetRevoked(node, true)
	n.state.Events.Record("node/"+name, clusterapi.NodeRemoved, "%d volumes were discarded", len(volumes))

	for _, jail := range state.SortedKeys(node.Jails) {
		n.state.ForgetJail(node.Jails[jail])
	}

	for _, volume := range state.SortedKeys(n.state.Volumes.Recorded) {
		if n.state.Volumes.Recorded[volume] == name {
			n.state.ForgetVolume(volume)
		}
	}

	for _, ingress := range state.SortedKeys(node.Ingresses) {
		record := node.Ingresses[ingress].IngressRecord
		record.Others = slices.DeleteFunc(slices.Clone(record.Others), func(other string) bool { return other == name })
		if record.Node == name {
			record.Node = ""
		}

		n.state.SaveIngress(record)
	}

	n.monitor.Remove(node)
	n.state.RemoveNode(node)

	return true, nil
}

func (n Nodes) volumesWithData(node string) (names []string) {
	for _, volume := range state.SortedKeys(n.state.Volumes.Recorded) {
		if n.state.Volumes.Recorded[volume] == node && n.state.Volumes.HasData(volume) {
			names = append(names, volume)
		}
	}

	return names
}

// List returns the status of all nodes, sorted by name.
func (n Nodes) List() []clusterapi.Node { return list(n.state.Nodes, n.status) }

// Get returns the status of a node.
func (n Nodes) Get(name string) (clusterapi.Node, error) {
	node, err := n.find(name)
	if err != nil {
		return clusterapi.Node{}, err
	}

	return n.status(node), nil
}

func (n Nodes) status(node *state.Node) clusterapi.Node {
	status := clusterapi.Node{
		Name:       node.Name,
		Status:     node.Status,
		Cordoned:   node.Cordoned,
		Lost:       node.Lost,
		Address:    node.Address.String(),
		Subnet:     node.Subnet.String(),
		Platform:   node.Report.Platform,
		Capability: node.Capability,
		Capacity:   node.Report.Capacity,
		Disk:       node.Report.Disk,
		Committed:  node.Committed(),
		Jails:      state.SortedKeys(node.Jails),
		Images:     node.Report.Images,
		Message:    node.Report.Problem,
		Labels:     node.Labels.Map(),
	}

	status.BrokenPaths = n.state.BrokenPaths(node)
	status.Message = cmp.Or(status.Message, describePaths(status.BrokenPaths))

	for _, name := range status.Jails {
		jail := node.Jails[name]
		if jail.Deleting || (node.Draining && jail.Movable()) {
			status.Leaving = append(status.Leaving, name)
			status.Message = cmp.Or(status.Message, jail.Reason)
		}
	}

	for _, name := range state.SortedKeys(node.Report.Jails) {
		switch {
		case name == apijail.IngressJail:
			// The agent runs this jail for its Ingresses, so it is not listed.
		case node.Report.Jails[name].Generation == 0:
			status.Unmanaged = append(status.Unmanaged, name)
		case node.Jails[name] == nil:
			status.Leaving = append(status.Leaving, name)
		}
	}

	ingresses := slices.Concat(state.SortedKeys(node.Ingresses), state.SortedKeys(node.Report.Ingress.States))
	slices.Sort(ingresses)
	status.Ingresses = slices.Compact(ingresses)

	if node.Status == clusterapi.AwaitingApproval {
		status.Message = heartbeat.ApprovalMessage(node.Name, node.Seen, n.state.Position())
		status.ApprovalObstacle = report.OneLine(cmp.Or(n.checkApproval(node), n.CheckImages(node.Name)))
	}

	if node.Lost && node.Status == clusterapi.Dead {
		status.Message = "declared lost: bring back its volumes with keel volume restore"
	}

	if node.Revoked {
		status.Message = "revoked: let it join again with keel cluster token --node " + node.Name
	}

	return status
}

// Resolvers returns the nodes that can be asked to resolve the image of a jail or service. It returns up to two
// reachable nodes for each platform, beginning with the most common platform. If tiedTo names a node, only that node is
// considered.
func (n Nodes) Resolvers(workload string, spec *apijail.Spec, tiedTo string) (names []string) {
	const perPlatform = 2

	if node := n.state.Nodes[tiedTo]; node != nil {
		if len(spec.ImagePullSecrets) > 0 && !node.Labels.Match(spec.NodeSelector) {
			return nil
		}

		return []string{tiedTo}
	}

	count := map[string]int{}
	for _, node := range n.possibleResolvers(workload, spec) {
		name := node.Name

		count[node.Report.Platform]++
		if count[node.Report.Platform] <= perPlatform {
			names = append(names, name)
		}
	}

	popularity := func(name string) int { return count[n.state.Nodes[name].Report.Platform] }
	slices.SortStableFunc(names, func(a, b string) int { return popularity(b) - popularity(a) })

	return names
}

// possibleResolvers returns the reachable nodes that may be asked to look up the digest of a
// workload's image. If the lookup needs registry credentials, only the nodes that run the workload
// qualify, or else those that could run it, so that no other node sees the credentials.
func (n Nodes) possibleResolvers(workload string, spec *apijail.Spec) []*state.Node {
	// If there are no credentials and no node matches the nodeSelector, any reachable node will do.
	// The workload can then be stored, and its status can say why it is pending.
	var reachable, eligible, own []*state.Node

	hasLogins := len(spec.ImagePullSecrets) > 0

	for _, name := range state.SortedKeys(n.state.Nodes) {
		node := n.state.Nodes[name]
		if !node.Alive() && node.Status != clusterapi.AwaitingApproval {
			continue
		}

		reachable = append(reachable, node)

		switch {
		case !node.Labels.Match(spec.NodeSelector):
		case !hasLogins:
			eligible = append(eligible, node)
		case runs(node, workload):
			own = append(own, node)
		case node.Restored || (node.Alive() && !node.Cordoned):
			eligible = append(eligible, node)
		}
	}

	switch {
	case len(own) > 0:
		return own
	case len(eligible) > 0 || hasLogins:
		return eligible
	default:
		return reachable
	}
}

// runs reports whether the named jail, or a replica of the named service, is assigned to a node.
func runs(node *state.Node, workload string) bool {
	for name, jail := range node.Jails {
		if cmp.Or(jail.Service, name) == workload {
			return true
		}
	}

	return false
}

// Count returns the number of nodes by status.
func (n Nodes) Count() map[string]int {
	count := map[string]int{}
	for _, node := range n.state.Nodes {
		count[node.Status]++
	}

	return count
}
