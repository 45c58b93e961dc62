package jail

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

// backoff returns the limits for starts of a jail, and for attempts to delete one.
func backoff() drift.Backoff {
	return drift.Backoff{Min: time.Second, Max: 5 * time.Minute, Reset: time.Minute}
}

// A target is one jail with a record. Its leaves:
//
//	image                          of the root file system, or to create it from
//	dataset                        the root file system
//	root                           the path of the jail on the host: the jail exists
//	volumes.NAME.size, .mounted
//	network.link, .bridge, .address, .gateway, .macs; taken is another jail with the address
//	resources.cpu, .memory         active limits; skipped if the host has none
//	running                        its command runs; exit is the exit status if it has exited
//	provisioned                    of a running jail: its record reports it
//	command                        of a running jail, if it is not the declared one
//	record, stopping               of a jail that is being deleted
type target struct {
	host  *hostCache
	store *Store
	pool  string
	node  string
	now   func() time.Time

	// These change only on the loop's goroutine.
	rec    Record
	gone   bool         // the record was removed
	report drift.Report // of the last run

	mu      sync.Mutex
	backoff drift.BackoffState
	lastErr error // error of the last run that did more than wait
	history history
	stopped time.Time // when the command was asked to end, for a deletion
}

// idPrefix is the prefix of a target's ID.
const idPrefix = "jail/"

func targetID(name string) string { return idPrefix + name }

func nameOf(id string) string { return strings.TrimPrefix(id, idPrefix) }

func (t *target) name() string { return t.rec.Spec.Metadata.Name }

func (t *target) ID() string { return targetID(t.name()) }

// Forget drops the cached listing of the host.
func (t *target) Forget() { t.host.forget() }

func (t *target) rootPath() string {
	return t.host.drv.Datasets.Path(rootDataset(t.pool, t.name()))
}

// sides collects both sides of a comparison.
type sides struct{ declared, observed drift.State }

func (s *sides) field(want, have any, path ...string) {
	s.declared = append(s.declared, drift.Field{Path: path, Value: want})
	s.observed = append(s.observed, drift.Field{Path: path, Value: have})
}

// Observe reads from listings. If one failed, its fields are unknown.
func (t *target) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	l, err := t.host.list(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("look at %s: %w", t.ID(), err)
	}
	s := &sides{}
	t.observeRoot(s, l)
	t.observeVolumes(s, l)
	t.observeNetwork(s, l)
	t.observeLimits(s, l)
	t.observeRunning(s, l)
	if t.rec.Deleting {
		var record any
		if !t.gone {
			record = "deleting"
		}
		s.field(nil, record, "record")
	}
	return s.declared, s.observed, nil
}

// unlessDeleting returns want, or nil if the jail is being deleted.
func (t *target) unlessDeleting(want any) any {
	if t.rec.Deleting {
		return nil
	}
	return want
}

func (t *target) observeRoot(s *sides, l *listing) {
	name, image := rootDataset(t.pool, t.name()), t.rec.Spec.Spec.Image
	var dataset, root, origin any
	have, there := l.datasets.value[name]
	switch {
	case l.datasets.err != nil:
		dataset = drift.UnknownFrom(l.datasets.err)
		origin = dataset
	case there:
		dataset, origin = name, strings.TrimPrefix(have.Origin, imageDataset(t.pool, ""))
		if have.Origin == "" {
			origin = image // restored or promoted: it is no clone any more
		}
	default:
		if _, ok := l.datasets.value[imageDataset(t.pool, image)]; ok {
			origin = image
		}
	}
	if !t.rec.Deleting {
		s.field(image, origin, "image")
	}
	s.field(t.unlessDeleting(name), dataset, "dataset")
	if j, ok := l.jails.value[HostName(t.name())]; ok {
		root = j.Root
	}
	if l.jails.err != nil {
		root = drift.UnknownFrom(l.jails.err)
	}
	s.field(t.unlessDeleting(t.rootPath()), root, "root")
}

func (t *target) observeVolumes(s *sides, l *listing) {
	for _, v := range t.rec.Spec.Spec.Volumes {
		name := volumeDataset(t.pool, v.Name)
		if !t.rec.Deleting {
			want, _ := v.Size.Bytes() // a record has a valid spec
			var size any
			if d, ok := l.datasets.value[name]; ok {
				size = d.Quota
			}
			if l.datasets.err != nil {
				size = drift.UnknownFrom(l.datasets.err)
			}
			s.field(want, size, "volumes", v.Name, "size")
		}
		mounted := t.mounted(l.mounts.value, v)
		if l.mounts.err != nil {
			mounted = drift.UnknownFrom(l.mounts.err)
		}
		s.field(!t.rec.Deleting, mounted, "volumes", v.Name, "mounted")
	}
}

// mounted reports whether a volume is mounted at its path. While the jail is being deleted,
// any place in it counts.
func (t *target) mounted(mounts map[string]string, v apijail.Volume) any {
	if mounts[t.rootPath()+v.MountPath] == t.volumePath(v) {
		return true
	}
	places := t.places(mounts, v)
	if len(places) == 0 || t.rec.Deleting {
		return len(places) > 0
	}
	place, err := t.host.drv.Mounts.Place(t.rootPath(), v.MountPath)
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
	return t.host.drv.Datasets.Path(volumeDataset(t.pool, v.Name))
}

func (t *target) observeNetwork(s *sides, l *listing) {
	want := linkOf(t.node, t.rec.Spec)
	var name, bridge, address, gateway, macs any
	if have, ok := l.network.value.Links[want.Name]; ok && have.Jail == want.Jail {
		name, bridge, macs = have.Name, have.Bridge, macsText(have)
		if have.Address.IsValid() {
			address = have.Address.String()
		}
	}
	if slices.Contains(l.network.value.Bridges[want.Bridge], want.Gateway) {
		gateway = want.Gateway.String()
	}
	if l.network.err != nil {
		name = drift.UnknownFrom(l.network.err)
		bridge, address, gateway, macs = name, name, name, name
	}
	s.field(t.unlessDeleting(want.Name), name, "network", "link")
	if !t.rec.Deleting {
		if other := l.addresses[want.Address.Addr()]; other != "" && other != want.Jail {
			s.observed = append(s.observed, drift.Field{Path: drift.Path{"network", "taken"}, Value: other})
		}
		s.field(want.Bridge, bridge, "network", "bridge")
		s.field(want.Address.String(), address, "network", "address")
		s.field(want.Gateway.String(), gateway, "network", "gateway")
		s.field(macsText(want), macs, "network", "macs")
	}
}

func macsText(l driver.Link) []string { return []string{l.MACs[0].String(), l.MACs[1].String()} }

func (t *target) observeLimits(s *sides, l *listing) {
	want := limitsOf(&t.rec.Spec.Spec)
	have := l.limits.value[HostName(t.name())]
	field := func(want, have int64, name string) {
		var observed any
		if have != 0 {
			observed = have
		}
		switch {
		case errors.Is(l.limits.err, driver.ErrUnsupported):
			s.field(drift.Skip{Value: t.unlessDeleting(want), Reason: l.limits.err.Error()}, nil, "resources", name)
			return
		case l.limits.err != nil:
			observed = drift.UnknownFrom(l.limits.err)
		}
		s.field(t.unlessDeleting(want), observed, "resources", name)
	}
	field(want.CPU, have.CPU, "cpu")
	field(want.Memory, have.Memory, "memory")
}

// observeRunning also records how long the jail has been running, which resets its
// backoff.
func (t *target) observeRunning(s *sides, l *listing) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l.jails.err != nil {
		t.history.listErr = l.jails.err
		if !t.rec.Deleting {
			s.field(true, drift.UnknownFrom(l.jails.err), "running")
		}
		return
	}
	j := l.jails.value[HostName(t.name())]
	t.backoff = backoff().Seen(t.backoff, j.Alive, t.now())
	t.history.observe(j, t.now())
	only := func(value any, name string) {
		s.observed = append(s.observed, drift.Field{Path: drift.Path{name}, Value: value})
	}
	if t.rec.Deleting {
		only(j.Alive, "running")
		only(!t.stopped.IsZero(), "stopping")
		return
	}
	s.field(true, j.Alive, "running")
	if j.Alive {
		s.field(true, !t.rec.Provisioning, "provisioned")
		if t.rec.Ran != nil {
			s.field(t.rec.Spec.Spec.Command, t.rec.Ran, "command")
		}
	}
	if exited(j) {
		only(exitOf(j), "exit")
	}
}

// record changes the record of the jail, on disk first.
func (t *target) record(ctx context.Context, change func(*Record)) error {
	next := t.rec
	change(&next)
	if err := t.store.Save(ctx, &next); err != nil {
		return err
	}
	t.rec = next
	return nil
}

// replace records a new spec for the jail, and reports whether it is another one. It ends
// the current backoff, but does not reset its length.
func (t *target) replace(ctx context.Context, j *apijail.Jail) (changed bool, err error) {
	if reflect.DeepEqual(t.rec.Spec, j) {
		return false, nil
	}
	if err := t.record(ctx, func(r *Record) { r.Ran, r.Spec = r.ran(j), j }); err != nil {
		return false, err
	}
	t.skipBackoff()
	return true, nil
}

// ran records the result of a run, for its status and for the runs that wait because of it.
func (t *target) ran(r drift.Result) {
	t.report = r.Last()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastErr = lastError(t.lastErr, r.Err)
}

// skipBackoff ends the current backoff.
func (t *target) skipBackoff() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.backoff.Until = time.Time{}
}
