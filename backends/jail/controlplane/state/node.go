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

// A Node is a host, with what it has reported and what is assigned to it.
type Node struct {
	NodeRecord

	Status string // such as clusterapi.Alive
	Report *clusterapi.Report
	Seen   clusterapi.Position // the newest state of the store that it has received

	// FirstSubnets is from its first heartbeat of this term.
	FirstSubnets uint64

	Revoked bool          // its key has been revoked
	Since   time.Duration // when it got its Status
	Heard   time.Duration // when its last heartbeat arrived

	Serving  map[string]netip.Addr      // see ServingRecord
	Failures map[Workload]time.Duration // when it could not start something

	Jails     map[string]*Jail
	Ingresses map[string]*Ingress
	Changed   uint64 // the revision at which its assignments last changed

	placed    clusterapi.Resources // of Jails
	unmanaged clusterapi.Resources // of the jails that the cluster does not own
	rank      rank                 // its entry in the Ranking

	// LostInTerm is set if this leader has seen it Dead, and an operator has then declared it lost.
	LostInTerm bool
}

// A Workload is a key for jails that run the same spec: a service's name with its template, such as "web@3fa2", or the
// name of a standalone jail.
type Workload string

// WorkloadOf returns the workload to which a jail belongs.
func WorkloadOf(jail *Jail) Workload {
	if jail.Service != "" {
		return Workload(jail.Service + "@" + strconv.FormatUint(jail.Template, 16))
	}

	return Workload(jail.Name())
}

// Failed reports whether the node has recently been unable to start a jail like this one.
func (n *Node) Failed(jail *Jail) bool {
	_, failed := n.Failures[WorkloadOf(jail)]

	return failed
}

// Alive reports whether the node sends heartbeats and follows this store.
func (n *Node) Alive() bool { return n.Status == clusterapi.Alive }

// HasInventory reports whether the node has listed its volumes in this term.
func (n *Node) HasInventory() bool { return n.Report.Capacity.Memory > 0 }

// Lists reports whether the node's last report includes the named volume.
func (n *Node) Lists(volume string) bool {
	return slices.ContainsFunc(n.Report.Volumes, func(v jailapi.Volume) bool { return v.Name == volume })
}

// Committed returns the sum of the requests of all its jails.
func (n *Node) Committed() clusterapi.Resources { return n.placed.Plus(n.unmanaged) }

// Free returns the capacity that is not committed. It is negative if the node is overcommitted.
func (n *Node) Free() clusterapi.Resources {
	return n.Report.Capacity.Minus(n.Committed())
}

// resourcesOf returns what a jail counts for on its node.
func resourcesOf(declared apijail.Resources) clusterapi.Resources {
	requests := declared.Requests

	percent, _ := cmp.Or(requests.CPU, declared.CPU, apijail.DefaultCPURequest).Percent() // documents are validated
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

// RemoveNode deletes a node, to which nothing may be assigned.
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

// SetStatus records that a node has, for example, become alive or dead.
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

// SetReport records a node's complete report, which must not be modified afterwards.
func (s *State) SetReport(node *Node, report *clusterapi.Report) {
	if s.Volumes.replaceReported(node.Name, node.Report.Volumes, report.Volumes) {
		s.journal.Fence() // its next assignments say whether that copy is the primary, and need a position of their own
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

// observeJails draws the conclusions from a node's new report about its assigned jails and copies.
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

		// An earlier generation counts too: the node may never manage to start the current one.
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

	// The message of a jail that waits for its image has the number of bytes.
	was := before.Jails[replica.Name()].Status
	is := after.Jails[replica.Name()].Status

	return !replica.Observed.Ran && was.Progressing && is.Progressing && was.Message != is.Message
}
