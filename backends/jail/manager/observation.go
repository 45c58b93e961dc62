package manager

import (
	"reflect"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/drift"
)

// An observation compares the state of one jail on the host, at one moment, with what the jail's record asks for. Plans
// and statuses read the observation directly. The drift engine and keel diff get it as a list of fields.
type observation struct {
	image       *property[string] // the image that the root was cloned from, or can be cloned from
	dataset     *property[string] // the dataset of the root file system
	root        *property[string] // the path of the root, if the jail exists
	quota       *property[int64]  // the quota of the root file system, in bytes
	otherMounts bool              // a mount that Keel did not make keeps the root from being deleted

	volumes []volumeObservation // in the order of the spec
	network networkObservation
	limits  limitsObservation
	command commandObservation
	update  verdict

	// At most one of the following three fields is set.
	record    *property[string] // the record of a jail that is being deleted
	trial     *property[string] // the stage of an update that can be rolled back
	successor *successorObservation
}

type volumeObservation struct {
	apijail.Volume

	field    string           // the volume's name, or "name:path" for an extra mount
	quota    *property[int64] // in bytes; nil for a host path
	mounted  *property[bool]
	outdated bool // the source was replaced on the host after it was mounted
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

// linkDrifts reports whether the jail's network link must be attached, repaired or detached.
func (n networkObservation) linkDrifts() bool {
	wrongLink := n.link.drifts() || n.bridge.drifts() || n.macs.drifts() || n.state.drifts()

	return wrongLink || n.address.drifts() || n.gateway.drifts()
}

// hasOtherLink reports whether the link must be replaced, because it leads to another bridge or has other MACs.
func (n networkObservation) hasOtherLink() bool {
	isAttached := n.bridge.value() != ""

	return isAttached && (n.bridge.drifts() || n.macs.drifts())
}

// limitsObservation compares a jail's resource limits, in the units of driver.Limits.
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
	running  *property[bool] // nil if the jail is being stopped or removed, when either state is fine
	recorded *property[bool] // for a running command: whether the record says that it was started
	outdated bool            // a restart is pending
	stopping bool            // the stop signal has been sent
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

// successorObservation says whether the host has the image for the new definition from which a jail
// is about to be recreated.
type successorObservation struct {
	hasImage bool
	err      error // why hasImage is unknown, or nil
}

// isMounted reports whether a volume was observed to be mounted at its path.
func (o *observation) isMounted(volume string) bool {
	for _, v := range o.volumes {
		if v.Name == volume {
			return v.mounted.value()
		}
	}

	return false
}

// isOnHost reports whether the jail or its network link still exists on the host.
func (o *observation) isOnHost() bool { return o.root.exists() || o.network.link.exists() }

// A property holds the wanted and the actual value of one aspect of a jail, such as its disk quota.
// A nil property means that the aspect does not matter at the moment. If the property is nil or its
// actual value is unknown, the methods exists, isMissing and drifts all return false.
type property[T any] struct {
	want *T     // the declared value; nil if it must not exist
	have *T     // the value on the host; nil if it does not exist
	err  error  // why the value on the host is unknown, or nil
	skip string // why the values are not compared, or ""
}

func (p *property[T]) isKnown() bool { return p != nil && p.err == nil }

func (p *property[T]) exists() bool { return p.isKnown() && p.have != nil }

func (p *property[T]) isMissing() bool { return p.isKnown() && p.have == nil }

func (p *property[T]) drifts() bool {
	return p.isKnown() && p.skip == "" && !reflect.DeepEqual(p.want, p.have)
}

// value returns the value on the host, or the zero value if that is missing or unknown.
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

// The names of the fields of a jail's state, as keel diff prints them.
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

// sides flattens a jail's wanted and actual state into two lists of fields, which package drift can
// compare.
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

// sides collects the two sides of a comparison: the declared fields and the observed fields.
type sides struct {
	declared drift.State
	observed drift.State
}

func (s *sides) field(want, have any, path ...string) {
	s.declared = append(s.declared, drift.Field{Path: path, Value: want})
	s.observed = append(s.observed, drift.Field{Path: path, Value: have})
}

// only adds a field to the actual state that has no counterpart in the wanted state. Such a field
// is never reported as a difference, but a change in its value makes package drift compute a new
// plan.
func (s *sides) only(have any, path ...string) {
	s.observed = append(s.observed, drift.Field{Path: path, Value: have})
}
