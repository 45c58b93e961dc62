package manager

import (
	"reflect"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/drift"
)

// An observation is what the host has of one jail at one moment, beside what its record asks for. Plans
// and statuses read it. The engine and keel diff get it as a list of fields.
type observation struct {
	image       *property[string] // that the root was cloned from, or can be
	dataset     *property[string] // of the root file system
	root        *property[string] // its path, if the jail exists
	quota       *property[int64]  // of the root file system, in bytes
	otherMounts bool              // something that Keel did not mount keeps the root from being deleted

	volumes []volumeObservation // in the order of the spec
	network networkObservation
	limits  limitsObservation
	command commandObservation
	update  verdict

	// At most one of these is set.
	record    *property[string] // of a jail that is being deleted
	trial     *property[string] // the stage of an update that can be rolled back
	successor *successorObservation
}

type volumeObservation struct {
	apijail.Volume

	field    string           // the name, and for its further mounts also the path
	quota    *property[int64] // in bytes; nil for a host path
	mounted  *property[bool]
	outdated bool // it was replaced on the host after it was mounted
}

type networkObservation struct {
	link     *property[string]
	bridge   *property[string]
	address  *property[string]
	gateway  *property[string]
	macs     *property[[]string]
	state    *property[string] // nil unless the link is faulty or unreadable
	policy   *property[string]
	conflict error // why the link must not be attached

	ports            *property[[]string]
	firewallModified bool
}

// linkDrifts reports whether the link must be attached, repaired or detached.
func (n networkObservation) linkDrifts() bool {
	wrongLink := n.link.drifts() || n.bridge.drifts() || n.macs.drifts() || n.state.drifts()

	return wrongLink || n.address.drifts() || n.gateway.drifts()
}

// hasOtherLink reports whether the link must be replaced, because it leads to another bridge or has other MACs.
func (n networkObservation) hasOtherLink() bool {
	isAttached := n.bridge.value() != ""

	return isAttached && (n.bridge.drifts() || n.macs.drifts())
}

// limitsObservation has the units of driver.Limits.
type limitsObservation struct {
	cpu        *property[int64]
	memory     *property[int64]
	pids       *property[int64]
	hardMemory *property[bool]

	notEnforced string // why the host does not enforce some or all of the jail's limits
}

func (l limitsObservation) drifts() bool {
	return l.cpu.drifts() || l.memory.drifts() || l.pids.drifts() || l.hardMemory.drifts()
}

type commandObservation struct {
	alive    bool
	running  *property[bool] // nil if the jail is going away, so that either is right
	recorded *property[bool] // of a running command: the record says that it was started
	outdated bool            // a restart is pending
	stopping bool            // it has been sent its stop signal
	exited   bool
	exitCode *int // nil if unknown
}

// exitStatus returns the status of a command that has exited, for display.
func (c commandObservation) exitStatus() any {
	if c.exitCode == nil {
		return "unknown"
	}

	return int64(*c.exitCode)
}

// successorObservation is about the record that will replace the jail's own.
type successorObservation struct {
	hasImage bool
	err      error // why that is unknown
}

// isMounted reports whether a volume was seen at its path.
func (o *observation) isMounted(volume string) bool {
	for _, v := range o.volumes {
		if v.Name == volume {
			return v.mounted.value()
		}
	}

	return false
}

// isOnHost reports whether a jail that must not run still exists, or still has its link.
func (o *observation) isOnHost() bool { return o.root.exists() || o.network.link.exists() }

// A property is one comparison between a record and the host. It is nil in a phase in which it does not matter.
// One that is nil or unknown neither exists, nor is missing, nor drifts.
type property[T any] struct {
	want *T     // nil: it must not exist
	have *T     // nil: it does not exist
	err  error  // why it is unknown
	skip string // why it is not compared
}

func (p *property[T]) isKnown() bool { return p != nil && p.err == nil }

func (p *property[T]) exists() bool { return p.isKnown() && p.have != nil }

func (p *property[T]) isMissing() bool { return p.isKnown() && p.have == nil }

func (p *property[T]) drifts() bool {
	return p.isKnown() && p.skip == "" && !reflect.DeepEqual(p.want, p.have)
}

// value returns what the host has, or the zero value.
func (p *property[T]) value() (value T) {
	if p.exists() {
		value = *p.have
	}

	return value
}

func (p *property[T]) addTo(s *sides, path ...string) {
	if p == nil {
		return
	}

	var want, have any
	if p.want != nil {
		want = *p.want
	}

	if p.skip != "" {
		want = drift.Skip{Value: want, Reason: p.skip}
	}

	switch {
	case p.err != nil:
		have = drift.UnknownFrom(p.err)
	case p.have != nil:
		have = *p.have
	}

	s.field(want, have, path...)
}

// The names of the fields that steps write. keel diff prints them.
const (
	fieldImage       = "image"
	fieldDataset     = "dataset"
	fieldRoot        = "root"
	fieldQuota       = "quota"
	fieldVolumes     = "volumes"
	fieldSize        = "size"
	fieldMounted     = "mounted"
	fieldNetwork     = "network"
	fieldIsolation   = "isolation"
	fieldPorts       = "ports"
	fieldFirewall    = "firewall"
	fieldResources   = "resources"
	fieldRunning     = "running"
	fieldProvisioned = "provisioned"
)

// sides returns the observation as fields.
func (o *observation) sides() *sides {
	s := &sides{}

	o.image.addTo(s, fieldImage)
	o.dataset.addTo(s, fieldDataset)
	o.root.addTo(s, fieldRoot)
	o.quota.addTo(s, fieldQuota)

	if o.otherMounts {
		s.only(true, "mounts")
	}

	for _, v := range o.volumes {
		v.addTo(s)
	}

	o.network.addTo(s)
	o.limits.addTo(s)
	o.command.addTo(s)
	o.record.addTo(s, "record")
	o.trial.addTo(s, "trial")
	o.successor.addTo(s)

	if o.update.isDue() {
		s.field("recorded", "decided", "update")
	}

	return s
}

func (v volumeObservation) addTo(s *sides) {
	v.quota.addTo(s, fieldVolumes, v.field, fieldSize)
	v.mounted.addTo(s, fieldVolumes, v.field, fieldMounted)

	if v.outdated {
		s.only(true, "outdatedMount", v.field)
	}
}

func (n networkObservation) addTo(s *sides) {
	n.link.addTo(s, fieldNetwork, "link")
	n.bridge.addTo(s, fieldNetwork, "bridge")
	n.address.addTo(s, fieldNetwork, "address")
	n.gateway.addTo(s, fieldNetwork, "gateway")
	n.macs.addTo(s, fieldNetwork, "macs")
	n.state.addTo(s, fieldNetwork, "state")
	n.policy.addTo(s, fieldIsolation)
	n.ports.addTo(s, fieldPorts)

	if n.conflict != nil {
		s.only(n.conflict.Error(), fieldNetwork, "conflict")
	}

	if n.firewallModified {
		s.field("loaded", "modified", fieldFirewall)
	}
}

func (l limitsObservation) addTo(s *sides) {
	l.cpu.addTo(s, fieldResources, "cpu")
	l.memory.addTo(s, fieldResources, "memory")
	l.pids.addTo(s, fieldResources, "pids")
	l.hardMemory.addTo(s, fieldResources, "killsAtMemoryLimit")
}

func (c commandObservation) addTo(s *sides) {
	if c.running == nil {
		s.only(c.alive, fieldRunning)
	}

	c.running.addTo(s, fieldRunning)
	c.recorded.addTo(s, fieldProvisioned)

	if c.outdated {
		s.field(false, true, "outdated")
	}

	if c.stopping {
		s.only(true, "stopping")
	}

	if c.exited {
		s.only(c.exitStatus(), "exit")
	}
}

func (o *successorObservation) addTo(s *sides) {
	if o == nil {
		return
	}

	state := "waiting for the image"
	if o.hasImage {
		state = "pending"
	}

	recreate := property[string]{have: &state, err: o.err}
	recreate.addTo(s, "recreate")
}

// sides collects both sides of a comparison.
type sides struct {
	declared drift.State
	observed drift.State
}

func (s *sides) field(want, have any, path ...string) {
	s.declared = append(s.declared, drift.Field{Path: path, Value: want})
	s.observed = append(s.observed, drift.Field{Path: path, Value: have})
}

// only adds a field that is not declared. It is no drift, but the engine plans again when it changes.
func (s *sides) only(have any, path ...string) {
	s.observed = append(s.observed, drift.Field{Path: path, Value: have})
}
