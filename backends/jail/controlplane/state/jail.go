package state

import (
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

// A Jail is a standalone jail or a replica of a service, together with its scheduling state. Its Generation is 0 until
// it is saved.
type Jail struct {
	JailRecord

	// Derived from the document.
	Resources clusterapi.Resources
	Needs     Requirement

	Revision  uint64        // the store's revision when this generation was saved; 0 if in an earlier term
	Reason    string        // why the jail cannot be placed or moved
	Withdrawn time.Duration // when the jail was taken out of rotation; 0 while it gets new connections
	Observed  Observation
	Evictions int // how often the jail was taken off a node that could not start it

	// Assigned caches the document in the form that is sent to the node. Computing a delta of the assignments then only
	// needs to compare pointers.
	Assigned *apijail.Jail
	values   apijail.SecretValues // caches the decrypted Secrets
}

// NewJail returns a jail that is not yet part of the state.
func (s *State) NewJail(record JailRecord) *Jail {
	spec := &record.Document.Spec

	return &Jail{
		JailRecord: record,
		Resources:  resourcesOf(spec.Resources),
		Needs:      s.requirements.ofJail(*spec),
	}
}

// loadJail builds a Jail from its stored form. For an up-to-date replica, it saves time by reusing
// what was computed for its service, such as the CPU and memory to reserve.
func (s *State) loadJail(record JailRecord) *Jail {
	service := s.Services[record.Service]
	if service == nil || service.Template != record.Template {
		return s.NewJail(record)
	}

	return &Jail{JailRecord: record, Resources: service.resources, Needs: service.needs}
}

// Name returns the name of the jail, which is unique in the cluster.
func (j *Jail) Name() string { return j.Document.Metadata.Name }

// Next returns a copy that can be edited, and saved as the next version of the jail.
func (j *Jail) Next() *Jail {
	next := &Jail{JailRecord: j.JailRecord, Resources: j.Resources, Needs: j.Needs, Reason: j.Reason}
	next.Generation = 0
	next.FailedUpdate = ""
	next.Evictions = j.Evictions

	return next
}

// Movable reports whether the jail can be rescheduled to another node. It cannot if it would lose data or its address,
// or if it is a job that would run twice.
func (j *Jail) Movable() bool {
	spec := &j.Document.Spec
	pinned := len(spec.Volumes) > 0 || j.Requested != "" || spec.Network.Address != ""
	job := j.Service == "" && spec.Restart() != apijail.Always

	return !pinned && !job
}

// BoundVolumes yields the names of the volumes that tie the jail to the node on which they are stored.
func (j *Jail) BoundVolumes(yield func(string) bool) {
	for _, volume := range j.Document.Spec.Volumes {
		if j.isBoundBy(volume) && !yield(volume.Name) {
			return
		}
	}
}

func (j *Jail) isBoundBy(volume apijail.Volume) bool {
	return volume.IsManaged() || (j.Service != "" && !isOnEveryNode(volume)) || volume.Shared || volume.Group != ""
}

// Ready reports whether the given version of a jail can take traffic.
func (s *State) Ready(jail *Jail) bool {
	node := s.Nodes[jail.Node]
	if node == nil || !node.Alive() || jail.Deleting || jail.Generation == 0 {
		return false
	}

	reported := node.Report.Jails[jail.Name()]

	return reported.Generation == jail.Generation && reported.Status.Ready
}

// SaveJail stores a new or changed jail, with a new version number (generation). It first records on which node the
// jail's volumes are. The argument must come from [State.NewJail], [Jail.Next] or [Service.Replica], and the state
// takes ownership of it.
func (s *State) SaveJail(jail *Jail) {
	s.locateVolumes(jail)

	jail.Generation = s.journal.nextGeneration()
	s.journal.Put(JailPrefix+jail.Name(), &jail.JailRecord)
	jail.Revision = s.journal.Revision()
	jail.Observed = Observation{Since: s.Now}

	if old := s.Jails[jail.Name()]; old != nil {
		s.leaveCopy(old, jail.Node)
		s.unindexJail(old)
	}

	s.indexJail(jail)
}

// ForgetJail deletes the record of a jail.
func (s *State) ForgetJail(jail *Jail) {
	s.forgetServing(jail)
	s.journal.Delete(JailPrefix + jail.Name())
	s.unindexJail(jail)
}

// Withdraw marks a replica as getting no new traffic from now on, unless it is already marked. It
// also requests another run of the scheduler, which checks whether the replica can be stopped yet.
func (s *State) Withdraw(replica *Jail, now time.Duration) {
	if replica.Withdrawn == 0 {
		replica.Withdrawn = now
	}

	s.touched = true
}

func (s *State) indexJail(jail *Jail) {
	s.Jails[jail.Name()] = jail

	if node := s.Nodes[jail.Node]; node != nil {
		node.Jails[jail.Name()] = jail
		node.placed = node.placed.Plus(jail.Resources)
		node.Changed = s.journal.Revision()
		s.Ranking.update(node)
	}

	service := s.Services[jail.Service]
	if service != nil {
		service.Replicas[jail.Index] = jail
		service.Settled = false
	} else {
		s.Standalone[jail.Name()] = jail
	}
}

func (s *State) unindexJail(jail *Jail) {
	delete(s.Jails, jail.Name())
	delete(s.Standalone, jail.Name())

	if node := s.Nodes[jail.Node]; node != nil {
		delete(node.Jails, jail.Name())
		node.placed = node.placed.Minus(jail.Resources)
		node.Changed = s.journal.Revision()
		s.Ranking.update(node)
	}

	if service := s.Services[jail.Service]; service != nil {
		delete(service.Replicas, jail.Index)
		service.Settled = false
	}
}
