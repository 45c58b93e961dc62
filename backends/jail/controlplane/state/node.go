package state

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// A Node is a host in the cluster: its stored record, its last report, and the workloads that are assigned to it.
type Node struct {
	NodeRecord

	Status string // such as clusterapi.Alive
	Report *clusterapi.Report
	Seen   clusterapi.Position // the newest position of the store that the node has received

	// FirstSubnets is the hash of the subnets to which the node had routes at its first heartbeat of this term. See
	// [clusterapi.Network.SubnetsHash].
	FirstSubnets uint64

	Revoked bool          // the node's key has been revoked
	Since   time.Duration // when Status was last set
	Heard   time.Duration // when the last heartbeat arrived

	Serving  map[string]netip.Addr      // see ServingRecord
	Failures map[Workload]time.Duration // when the node failed to start each workload

	Jails     map[string]*Jail
	Ingresses map[string]*Ingress
	Changed   uint64 // the revision at which its assignments last changed

	placed    clusterapi.Resources // the sum of the requests of Jails
	unmanaged clusterapi.Resources // the sum for the node's local jails, which the cluster does not own
	rank      rank                 // the node's entry in the Ranking

	// LostInTerm is true if an operator declared the node lost during this term, after this leader saw it Dead.
	LostInTerm bool
}

// A Workload identifies the jails that run the same spec. For replicas it is the name of the service and the ID of the
// template, such as "web@3fa2". For a standalone jail it is the jail's name.
type Workload string

// WorkloadOf returns the workload to which a jail belongs.
func WorkloadOf(jail *Jail) Workload {
	if jail.Service != "" {
		return Workload(jail.Service + "@" + strconv.FormatUint(jail.Template, 16))
	}

	return Workload(jail.Name())
}

// Failed reports whether the node has recently been unable to start a jail of the same [Workload].
func (n *Node) Failed(jail *Jail) bool {
	_, failed := n.Failures[WorkloadOf(jail)]

	return failed
}

// Alive reports whether the node sends heartbeats and accepts assignments from this store.
func (n *Node) Alive() bool { return n.Status == clusterapi.Alive }

// HasInventory reports whether the node has listed its volumes since this control plane became the leader.
func (n *Node) HasInventory() bool { return n.Report.Capacity.Memory > 0 }

// Lists reports whether the node's last report includes the named volume.
func (n *Node) Lists(volume string) bool {
	return slices.ContainsFunc(n.Report.Volumes, func(v jailapi.Volume) bool { return v.Name == volume })
}

// Committed returns the sum of the resource requests of all jails on the node, including the jails that the cluster
// does not manage.
func (n *Node) Committed() clusterapi.Resources { return n.placed.Plus(n.unmanaged) }

// Free returns the CPU and memory that the node's jails have not reserved. It is negative if the node is overcommitted.
func (n *Node) Free() clusterapi.Resources {
	return n.Report.Capacity.Minus(n.Committed())
}

// resourcesOf returns the CPU and memory that a jail reserves on its node. Each is the jail's request, or else its
// limit, or else a default.
func resourcesOf(declared apijail.Resources) clusterapi.Resources {
	requests := declared.Requests

	percent, _ := cmp.Or(requests.CPU, declared.CPU, apijail.DefaultCPURequest).Percent() // already validated
	bytes, _ := cmp.Or(requests.Memory, declared.Memory, apijail.DefaultMemoryRequest).Bytes()

	return clusterapi.Resources{CPU: percent, Memory: bytes}
}

func (s *State) indexNode(record NodeRecord) *Node {
	node := &Node{
		NodeRecord: record,
		Status:     clusterapi.Unknown,
		Report:     new(clusterapi.Report),
		Jails:      map[string]*Jail{},
		Ingresses:  map[string]*Ingress{},
		Serving:    map[string]netip.Addr{},
		Failures:   map[Workload]time.Duration{},
	}

	s.Nodes[node.Name] = node
	s.subnets[node.Subnet] = node
	s.Ranking.add(node)

	return node
}

// AddNode stores a new node.
func (s *State) AddNode(record NodeRecord) *Node {
	s.journal.Put(NodePrefix+record.Name, record)

	return s.indexNode(record)
}

// UpdateNode stores a node's record if it has changed. The name and the subnet must be the same.
func (s *State) UpdateNode(node *Node, record NodeRecord) (changed bool) {
	if record == node.NodeRecord {
		return false
	}

	node.NodeRecord = record
	s.journal.Put(NodePrefix+node.Name, record)
	node.Changed = s.journal.Revision()
	s.unsettleServicesOn(node)

	return true
}

// RemoveNode deletes a node. The caller must first remove every jail and Ingress that is assigned to it.
func (s *State) RemoveNode(node *Node) {
	for _, name := range SortedKeys(node.Serving) {
		s.DropCopy(name, node)
	}

	s.Volumes.replaceReported(node.Name, node.Report.Volumes, nil)
	s.Groups.set(node.Name, AccessRecord{})
	s.Ranking.remove(node)
	delete(s.subnets, node.Subnet)
	delete(s.Nodes, node.Name)

	s.journal.Delete(NodePrefix + node.Name)
}

// SetStatus sets the status of a node, such as [clusterapi.Alive], and has its services and volumes examined again.
func (s *State) SetStatus(node *Node, status string) {
	node.Status = status
	node.Since = s.Now
	s.touched = true
	s.unsettleServicesOn(node)

	for _, volume := range node.Report.Volumes {
		s.Volumes.changed[volume.Name] = true
	}

	for _, jail := range node.Jails {
		jail.Observed.interrupt()
	}
}

func (s *State) unsettleServicesOn(node *Node) {
	for _, jail := range node.Jails {
		if service := s.Services[jail.Service]; service != nil {
			service.Settled = false
		}
	}

	for name := range node.Serving {
		s.unsettleServiceOf(name)
	}
}

func (s *State) unsettleServiceOf(replica string) {
	if jail := s.Jails[replica]; jail != nil && jail.Service != "" {
		s.Services[jail.Service].Settled = false
	}
}

// SetReport records a node's complete report, and updates the jails, volumes, groups and certificates from it. The
// report must not be modified afterwards.
func (s *State) SetReport(node *Node, report *clusterapi.Report) {
	if s.Volumes.replaceReported(node.Name, node.Report.Volumes, report.Volumes) {
		// The node's next assignments say whether its new copy is the primary. They are only sent if they have a new
		// position, so queue a write.
		s.journal.Fence()
		node.Changed = s.journal.Revision()
	}

	previous := node.Report
	node.Report = report

	s.observeJails(node, previous)
	s.noteVolumes(node)
	noteForgottenVolumes(s, node)
	s.Groups.observe(node)
	s.noteCertificates(node)

	node.unmanaged = clusterapi.Resources{}
	for _, reported := range report.Jails {
		if reported.Generation == 0 {
			limits := apijail.Resources{CPU: reported.Status.Limits.CPU, Memory: reported.Status.Limits.Memory}
			node.unmanaged = node.unmanaged.Plus(resourcesOf(limits))
		}
	}

	s.Ranking.update(node)
	s.touched = true
}

// observeJails updates what the control plane knows about a node's jails, such as their readiness
// and addresses, from the node's latest status report. previous is the report before that.
func (s *State) observeJails(node *Node, previous *clusterapi.Report) {
	newAddresses := false

	for name, jail := range node.Jails {
		before := previous.Jails[name]
		after := node.Report.Jails[name]

		current := after.Generation == jail.Generation
		if current {
			jail.Observed.observe(&after.Status, s.Now)
			s.noteFailedUpdate(jail, after.Status.FailedUpdate)
		}

		service := s.Services[jail.Service]
		if service == nil {
			continue
		}

		if affectsService(&before, &after) {
			service.Settled = false
		}

		if isDownloading(service, jail, previous, node.Report) {
			service.Progress = s.Now
		}

		if current && after.Status.Ready && !jail.Deleting {
			jail.Evictions = 0
		}

		// Record the address even if an earlier generation is the one that is ready, because the node may never manage
		// to start the current generation.
		if after.Status.Ready && !jail.Deleting {
			newAddresses = node.noteServing(name, &after) || newAddresses
		}
	}

	if newAddresses {
		s.saveServing(node)
	}

	s.dropReusedAddresses(node)

	for name := range node.Serving {
		if node.Jails[name] == nil {
			s.unsettleServiceOf(name)
		}
	}
}

func affectsService(before, after *clusterapi.JailState) bool {
	return before.Generation != after.Generation ||
		before.Status.Ready != after.Status.Ready ||
		before.Status.Monitoring != after.Status.Monitoring ||
		before.Status.Unhealthy != after.Status.Unhealthy ||
		before.Status.Stale != after.Status.Stale ||
		before.Status.Phase != after.Status.Phase ||
		before.Status.Restarts != after.Status.Restarts ||
		before.Status.Address != after.Status.Address
}

// isDownloading reports whether the pull of a service's image has advanced between two reports.
func isDownloading(service *Service, replica *Jail, before, after *clusterapi.Report) bool {
	if service.Rollout.State != clusterapi.Progressing {
		return false
	}

	if after.Pulls[service.Image.Ref].Bytes > before.Pulls[service.Image.Ref].Bytes {
		return true
	}

	// While a jail waits for its image, its message includes the number of bytes, so a new message means progress.
	was := before.Jails[replica.Name()].Status
	is := after.Jails[replica.Name()].Status

	return !replica.Observed.Ran && was.Progressing && is.Progressing && was.Message != is.Message
}
