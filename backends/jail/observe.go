package jail

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

// sides collects both sides of a comparison.
type sides struct {
	declared drift.State
	observed drift.State
}

func (s *sides) field(want, have any, path ...string) {
	s.declared = append(s.declared, drift.Field{Path: path, Value: want})
	s.observed = append(s.observed, drift.Field{Path: path, Value: have})
}

// only adds a field that is observed for planning, but not declared.
func (s *sides) only(have any, path ...string) {
	s.observed = append(s.observed, drift.Field{Path: path, Value: have})
}

// Observed values of the field "recreate".
const (
	imagePresent = "pending"
	imageMissing = "waiting for the image"
)

// Observe reads from the shared listing. If a part of that failed, its fields are unknown. They are:
//
//	image                            of the root file system, or to create it from
//	dataset                          the root file system
//	quota                            of the root file system
//	root                             the path of the jail on the host: the jail exists
//	volumes.NAME.size, .mounted
//	outdatedMount.NAME               the volume was replaced after it was mounted
//	network.link, .bridge, .address, .gateway, .macs, .state; .conflict prevents attaching
//	ports, firewall                  published ports, and whether Keel's rules are intact
//	resources.cpu, .memory, .pids    active limits; skipped if the host has none
//	running                          its command runs; exit is the exit status if it has exited
//	provisioned                      of a running jail: its record reports it
//	outdated, recreate               a pending restart or replacement
//	trial                            the stage of an update that can be taken back
//	record, stopping                 of a jail that is being deleted
func (t *target) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	l, err := t.list(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("observe %s: %w", t.ID(), err)
	}

	s := &sides{}
	shouldExist := !t.halted() && t.rec.Phase != Finished

	switch {
	case shouldExist || t.tearsDown():
		t.observeRoot(s, l)
		t.observeVolumes(s, l)
		t.observeNetwork(s, l)
		t.observeLimits(s, l)

	case t.halted():
		s.field(nil, known(l.jails.value[HostName(t.name())].Root, l.jails.err), "root")
		s.field(nil, known(l.network.value.Links[linkName(t.name())].Name, l.network.err), "network", "link")
	}

	t.observeRunning(s, l)

	switch {
	case t.rec.Phase == deleted:
		s.field(nil, nil, "record")
	case t.tearsDown():
		s.field(nil, "deleting", "record")
	case t.rec.Trial.isUnderWay():
		s.field(nil, string(t.rec.Trial.Stage), "trial")
	case t.rec.Next != nil && !t.run.shutdown:
		t.observeSuccessor(s, l)
	}

	return s.declared, s.observed, nil
}

// list returns the listing that the jails of a regular pass share, and otherwise one for this jail.
func (t *target) list(ctx context.Context) (*listing, error) {
	if t.run.regular {
		return t.host.list(ctx)
	}

	needsMounts := len(t.rec.Spec.Spec.Volumes) > 0 || t.tearsDown()

	return t.host.listFor(ctx, needsMounts, t.rec.withNext()...)
}

func (t *target) observeSuccessor(s *sides, l *listing) {
	state := imageMissing
	if _, ok := l.datasets.value[imageDataset(t.Pool, t.rec.Next.imageID())]; ok {
		state = imagePresent
	}

	s.field(nil, known(state, l.datasets.err), "recreate")
}

// known returns the observed value for a query: unknown after an error, and nil for "".
func known(value string, err error) any {
	switch {
	case err != nil:
		return drift.UnknownFrom(err)
	case value == "":
		return nil
	}

	return value
}

// quota returns the declared side of a size. A quota that is recorded but not enforced is
// neither the same nor drift.
func (t *target) quota(size apijail.Memory, observed any) any {
	want, _ := size.Bytes() // records are valid
	if reason := t.Driver.QuotaNotEnforced; reason != "" && observed == want {
		return drift.Skip{Value: want, Reason: reason}
	}

	return want
}

// unlessDeleting returns want, or nil if the jail is being deleted.
func (t *target) unlessDeleting(want any) any {
	if t.tearsDown() {
		return nil
	}
	return want
}

func (t *target) observeRoot(s *sides, l *listing) {
	name := t.rootDataset()
	image := t.rec.imageID()
	have, exists, err := l.dataset(name)

	var dataset, origin any
	switch {
	case err != nil:
		dataset = drift.UnknownFrom(err)
		origin = dataset

	case exists && !t.stopping.rootRetired:
		dataset = name
		origin = strings.TrimPrefix(have.Origin, imageDataset(t.Pool, ""))
		if have.Origin == "" {
			origin = image // restored or promoted: it is no clone any more
		}

	default:
		if _, ok := l.datasets.value[imageDataset(t.Pool, image)]; ok {
			origin = image
		}
	}

	if !t.tearsDown() {
		s.field(image, origin, "image")
	}

	s.field(t.unlessDeleting(name), dataset, "dataset")
	s.field(t.unlessDeleting(t.rootPath()), known(l.jails.value[HostName(t.name())].Root, l.jails.err), "root")

	size := t.rec.Spec.Spec.Resources.EphemeralStorage
	if size != "" && exists && !t.tearsDown() {
		s.field(t.quota(size, have.Quota), have.Quota, "quota")
	}

	if t.tearsDown() && t.hasOtherMounts(l.mounts.value) {
		s.only(true, "mounts")
	}
}

// isOutdated reports whether a volume is mounted from what its path led to earlier.
func (t *target) isOutdated(mounts map[string]string, v apijail.Volume) bool {
	place, err := t.Driver.Mounts.Place(t.rootPath(), v.MountPath)
	source, inUse := mounts[place]
	isSymlink := v.HostPath != "" && v.HostPath != t.volumePath(v)
	leadsElsewhere := source == driver.Replaced || isSymlink

	return err == nil && inUse && leadsElsewhere
}

// hasOtherMounts reports whether anything but /dev, /proc and the volumes is mounted below the root.
func (t *target) hasOtherMounts(mounts map[string]string) bool {
	root := t.rootPath() + "/"
	for place, source := range mounts {
		ofTheDriver := strings.HasPrefix(place+"/", root+"dev/") || (place == root+"proc" && !filepath.IsAbs(source))
		if !strings.HasPrefix(place, root) || ofTheDriver {
			continue
		}

		isSource := func(v apijail.Volume) bool { return t.volumePath(v) == source }
		if !slices.ContainsFunc(t.rec.Spec.Spec.Volumes, isSource) {
			return true
		}
	}

	return false
}

func (t *target) observeVolumes(s *sides, l *listing) {
	for _, v := range t.rec.Spec.Spec.Volumes {
		if !t.tearsDown() && v.HostPath == "" {
			have, exists, err := l.dataset(volumeDataset(t.Pool, v.Name))

			var size any
			if err != nil {
				size = drift.UnknownFrom(err)
			} else if exists {
				size = have.Quota
			}

			s.field(t.quota(v.Size, size), size, "volumes", v.Name, "size")
		}

		mounted := t.mounted(l.mounts.value, v)
		if l.mounts.err != nil {
			mounted = drift.UnknownFrom(l.mounts.err)
		}

		s.field(!t.tearsDown(), mounted, "volumes", v.Name, "mounted")

		if mounted == false && !t.tearsDown() && t.isOutdated(l.mounts.value, v) {
			s.only(true, "outdatedMount", v.Name)
		}
	}
}

// mounted reports whether a volume is mounted at its path. While the jail is being deleted,
// any place in it counts.
func (t *target) mounted(mounts map[string]string, v apijail.Volume) any {
	if mounts[t.rootPath()+v.MountPath] == t.volumePath(v) {
		return true
	}

	places := t.places(mounts, v)
	if len(places) == 0 || t.tearsDown() {
		return len(places) > 0
	}

	place, err := t.Driver.Mounts.Place(t.rootPath(), v.MountPath)
	if err != nil {
		return drift.UnknownFrom(err)
	}

	return slices.Contains(places, place)
}

// places returns where a volume is mounted in the jail. mounts has the source by target.
func (t *target) places(mounts map[string]string, v apijail.Volume) (places []string) {
	for place, source := range mounts {
		if source == t.volumePath(v) && strings.HasPrefix(place, t.rootPath()+"/") {
			places = append(places, place)
		}
	}

	return places
}

func (t *target) volumePath(v apijail.Volume) string {
	if v.HostPath != "" {
		return t.Allowed.hostSource(v.HostPath)
	}

	return t.Driver.Datasets.Path(volumeDataset(t.Pool, v.Name))
}

func (t *target) observeNetwork(s *sides, l *listing) {
	want := t.link()
	have := observedLink(l, want)

	s.field(t.unlessDeleting(want.Name), have.name, "network", "link")

	if t.tearsDown() {
		return
	}

	other := l.addresses[want.Address.Addr()]
	if other != "" && other != want.Jail {
		const conflict = "%v has the address %s, and Keel does not manage that jail: remove one of the two"
		s.only(fmt.Sprintf(conflict, other, want.Address), "network", "conflict")
	} else if err := checkOverlap(l.network.value, want); err != nil {
		s.only(err.Error(), "network", "conflict")
	}

	s.field(want.Bridge, have.bridge, "network", "bridge")
	s.field(want.Address.String(), have.address, "network", "address")
	s.field(want.Gateway.String(), have.gateway, "network", "gateway")
	s.field(macsText(want), have.macs, "network", "macs")

	link := l.network.value.Links[want.Name]
	switch {
	case link.Unknown != "":
		s.field("connected", drift.UnknownFrom(errors.New(link.Unknown)), "network", "state")
	case link.Fault != "":
		s.field("connected", link.Fault, "network", "state")
	}

	declared := t.rec.Spec.Spec.Ports
	published := l.network.value.Ports[want.Name]
	if len(declared)+len(published) > 0 && l.network.err == nil {
		s.field(portsText(declared), portsText(published), "ports")
	}

	if l.network.value.FirewallModified {
		s.field("loaded", "modified", "firewall")
	}
}

// linkValues are the observed values of a link: each is nil if that part is missing.
type linkValues struct {
	name    any
	bridge  any
	address any
	gateway any
	macs    any
}

func observedLink(l *listing, want driver.Link) linkValues {
	if l.network.err != nil {
		unknown := drift.UnknownFrom(l.network.err)
		return linkValues{
			name:    unknown,
			bridge:  unknown,
			address: unknown,
			gateway: unknown,
			macs:    unknown,
		}
	}

	var values linkValues
	if have, ok := l.network.value.Links[want.Name]; ok && have.Jail == want.Jail {
		values = linkValues{name: have.Name, bridge: have.Bridge, macs: macsText(have)}
		if have.Address.IsValid() {
			values.address = have.Address.String()
		}
	}

	if slices.Contains(l.network.value.Bridges[want.Bridge], want.Gateway) {
		values.gateway = want.Gateway.String()
	}

	return values
}

func portsText(ports []apijail.Port) []string {
	texts := make([]string, len(ports))
	for i, p := range ports {
		texts[i] = p.String()
	}

	slices.Sort(texts)
	return texts
}

func macsText(l driver.Link) []string {
	return []string{l.MACs[0].String(), l.MACs[1].String()}
}

func (t *target) observeLimits(s *sides, l *listing) {
	want := limitsOf(&t.rec.Spec.Spec)
	have := l.limits.value[HostName(t.name())]

	field := func(want, have any, name string) {
		declared := t.unlessDeleting(want)

		switch {
		case errors.Is(l.limits.err, driver.ErrUnsupported):
			s.field(drift.Skip{Value: declared, Reason: l.limits.err.Error()}, nil, "resources", name)
		case l.limits.err != nil:
			s.field(declared, drift.UnknownFrom(l.limits.err), "resources", name)
		default:
			s.field(declared, have, "resources", name)
		}
	}

	field(nilIfZero(want.CPU), nilIfZero(have.CPU), "cpu")
	field(nilIfZero(want.Memory), nilIfZero(have.Memory), "memory")
	field(nilIfZero(want.PIDs), nilIfZero(have.PIDs), "pids")

	if t.Driver.SoftMemoryLimits && (want.HardMemory || have.HardMemory) {
		field(nilIfZero(want.HardMemory), nilIfZero(have.HardMemory), "killsAtMemoryLimit")
	}
}

// nilIfZero returns the value of a field for a limit, where zero means that there is none.
func nilIfZero[T comparable](limit T) any {
	var zero T
	if limit == zero {
		return nil
	}

	return limit
}

// observeRunning also records how long the jail has been running, which resets its backoff.
func (t *target) observeRunning(s *sides, l *listing) {
	t.observing.Lock()
	defer t.observing.Unlock()

	j := l.jails.value[HostName(t.name())]
	err := l.jails.err
	if j.Unknown != "" {
		err = errors.New(j.Unknown)
	}

	t.history.blocked = l.network.value.Blocked
	t.history.listErr = err

	if err != nil {
		s.field(!t.tearsDown() && !t.halted(), drift.UnknownFrom(err), "running")
		return
	}

	t.backoff = backoff().Seen(t.backoff, j.Alive, t.Now())
	t.history.observe(j, l.began, t.lastLines)

	switch {
	case t.tearsDown() || t.halted():
		s.only(j.Alive, "running")
	case t.rec.Phase == Finished:
		reason := fmt.Sprintf("its command has exited and restartPolicy is %s", t.rec.Spec.Spec.RestartPolicy)
		s.field(drift.Skip{Value: true, Reason: reason}, false, "running")
	default:
		s.field(true, j.Alive, "running")

		if j.Alive {
			s.field(true, t.rec.Phase != Creating, "provisioned")
		}
		if t.rec.Phase == Restarting {
			s.field(false, true, "outdated")
		}
	}

	if !t.stopping.signalled.IsZero() {
		s.only(true, "stopping")
	}
	if exited(j) && !t.tearsDown() {
		s.only(exitOf(j.Exit), "exit")
	}
}

// exitOf returns the value of the field exit.
func exitOf(code *int) any {
	if code == nil {
		return "unknown"
	}

	return int64(*code)
}
