package jail

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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
//	network.link, .bridge, .address, .gateway, .macs; conflict prevents attaching
//	ports, firewall           published ports, and whether Keel's rules are intact
//	quota                     of the root file system
//	resources.cpu, .memory         active limits; skipped if the host has none
//	running                        its command runs; exit is the exit status if it has exited
//	provisioned                    of a running jail: its record reports it
//	outdated, recreate        a pending restart or replacement
//	record, stopping               of a jail that is being deleted
type target struct {
	*Options
	host *hostCache

	// These change only on the loop's goroutine.
	rec        Record
	gone       bool         // the record was removed
	report     drift.Report // of the last run
	retired    bool         // the root is left to Manager.collect
	shutdown   bool         // see Manager.Shutdown
	signalled  time.Time    // when the stop signal was sent; zero after a start
	unfinished bool         // the last step was added by plan.advance
	progress   string       // of the image pull in this run
	unhealthy  string       // the liveness failure that caused the pending restart

	mu      sync.Mutex
	backoff drift.BackoffState
	lastErr error // error of the last run that did more than wait
	history history
}

// idPrefix is the prefix of a target's ID.
const idPrefix = "jail/"

func targetID(name string) string { return idPrefix + name }

func nameOf(id string) string { return strings.TrimPrefix(id, idPrefix) }

func (t *target) name() string { return t.rec.Spec.Metadata.Name }

func (t *target) ID() string { return targetID(t.name()) }

// Forget drops the cached listing of the host.
func (t *target) Forget() { t.host.forget() }

// halted reports whether the jail must not run.
func (t *target) halted() bool { return t.rec.Stopped || t.rec.Failed != "" || t.shutdown }

func (t *target) link() driver.Link { return linkOf(t.Node, &t.rec) }

func (t *target) rootDataset() string { return rootDataset(t.Pool, rootName(t.name(), t.rec.Instance)) }

func (t *target) rootPath() string {
	return t.Driver.Datasets.Path(t.rootDataset())
}

// sides collects both sides of a comparison.
type sides struct{ declared, observed drift.State }

func (s *sides) field(want, have any, path ...string) {
	s.declared = append(s.declared, drift.Field{Path: path, Value: want})
	s.observed = append(s.observed, drift.Field{Path: path, Value: have})
}

// only adds a field that is observed for planning, but not declared.
func (s *sides) only(have any, path ...string) {
	s.observed = append(s.observed, drift.Field{Path: path, Value: have})
}

// Observed values of the field "recreate".
const imagePresent, imageMissing = "pending", "waiting for the image"

// Observe reads from listings. If one failed, its fields are unknown.
func (t *target) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	l, err := t.host.list(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("observe %s: %w", t.ID(), err)
	}
	s := &sides{}
	switch {
	case t.rec.Deleting || !t.halted() && t.rec.Finished == nil:
		t.observeRoot(s, l)
		t.observeVolumes(s, l)
		t.observeNetwork(s, l)
		t.observeLimits(s, l)
	case t.halted():
		s.field(nil, known(l.jails.value[HostName(t.name())].Root, l.jails.err), "root")
		s.field(nil, known(l.network.value.Links[linkName(t.name())].Name, l.network.err), "network", "link")
	}
	t.observeRunning(s, l)
	if next := t.rec.Next; next != nil && !t.rec.Deleting && !t.shutdown {
		state := imageMissing
		if _, ok := l.datasets.value[imageDataset(t.Pool, next.imageID())]; ok {
			state = imagePresent
		}
		s.field(nil, known(state, l.datasets.err), "recreate")
	}
	if t.rec.Deleting {
		var record any
		if !t.gone {
			record = "deleting"
		}
		s.field(nil, record, "record")
	}
	return s.declared, s.observed, nil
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
	if t.rec.Deleting {
		return nil
	}
	return want
}

func (t *target) observeRoot(s *sides, l *listing) {
	name, image := t.rootDataset(), t.rec.imageID()
	var dataset, origin any
	have, there := l.datasets.value[name]
	switch {
	case l.datasets.err != nil:
		dataset = drift.UnknownFrom(l.datasets.err)
		origin = dataset
	case there && !t.retired:
		dataset, origin = name, strings.TrimPrefix(have.Origin, imageDataset(t.Pool, ""))
		if have.Origin == "" {
			origin = image // restored or promoted: it is no clone any more
		}
	default:
		if _, ok := l.datasets.value[imageDataset(t.Pool, image)]; ok {
			origin = image
		}
	}
	if !t.rec.Deleting {
		s.field(image, origin, "image")
	}
	s.field(t.unlessDeleting(name), dataset, "dataset")
	s.field(t.unlessDeleting(t.rootPath()), known(l.jails.value[HostName(t.name())].Root, l.jails.err), "root")
	if size := t.rec.Spec.Spec.Resources.EphemeralStorage; size != "" && there && !t.rec.Deleting {
		s.field(t.quota(size, have.Quota), have.Quota, "quota")
	}
	if t.rec.Deleting && t.hasOtherMounts(l.mounts.value) {
		s.only(true, "mounts")
	}
}

// hasOtherMounts reports whether anything but /dev and the volumes is mounted below the root.
func (t *target) hasOtherMounts(mounts map[string]string) bool {
	root := t.rootPath() + "/"
	for place, source := range mounts {
		if strings.HasPrefix(place, root) && place != root+"dev" &&
			!slices.ContainsFunc(t.rec.Spec.Spec.Volumes, func(v apijail.Volume) bool { return t.volumePath(v) == source }) {
			return true
		}
	}
	return false
}

func (t *target) observeVolumes(s *sides, l *listing) {
	for _, v := range t.rec.Spec.Spec.Volumes {
		name := volumeDataset(t.Pool, v.Name)
		if !t.rec.Deleting && v.HostPath == "" {
			var size any
			if d, ok := l.datasets.value[name]; ok {
				size = d.Quota
			}
			if l.datasets.err != nil {
				size = drift.UnknownFrom(l.datasets.err)
			}
			s.field(t.quota(v.Size, size), size, "volumes", v.Name, "size")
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
	return cmp.Or(v.HostPath, t.Driver.Datasets.Path(volumeDataset(t.Pool, v.Name)))
}

func (t *target) observeNetwork(s *sides, l *listing) {
	want := t.link()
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
			s.only(fmt.Sprintf("%v has the address %s, and Keel does not manage that jail: remove one of the two", other, want.Address), "network", "conflict")
		} else if err := checkOverlap(l.network.value, want); err != nil {
			s.only(err.Error(), "network", "conflict")
		}
		s.field(want.Bridge, bridge, "network", "bridge")
		s.field(want.Address.String(), address, "network", "address")
		s.field(want.Gateway.String(), gateway, "network", "gateway")
		s.field(macsText(want), macs, "network", "macs")
		declared, published := t.rec.Spec.Spec.Ports, l.network.value.Ports[want.Name]
		if len(declared)+len(published) > 0 && l.network.err == nil {
			s.field(portsText(declared), portsText(published), "ports")
		}
		if l.network.value.FirewallModified {
			s.field("loaded", "modified", "firewall")
		}
	}
}

func portsText(ports []apijail.Port) []string {
	texts := make([]string, len(ports))
	for i, p := range ports {
		texts[i] = p.String()
	}
	slices.Sort(texts)
	return texts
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
	field(want.PIDs, have.PIDs, "pids")
}

// observeRunning also records how long the jail has been running, which resets its backoff.
func (t *target) observeRunning(s *sides, l *listing) {
	t.mu.Lock()
	defer t.mu.Unlock()
	j, err := l.jails.value[HostName(t.name())], l.jails.err
	if j.Unknown != "" {
		err = errors.New(j.Unknown)
	}
	if t.history.listErr = err; err != nil {
		s.field(!t.rec.Deleting && !t.halted(), drift.UnknownFrom(err), "running")
		return
	}
	t.backoff = backoff().Seen(t.backoff, j.Alive, t.Now())
	t.history.observe(j, t.Now(), t.lastLines)
	switch {
	case t.rec.Deleting || t.halted():
		s.only(j.Alive, "running")
	case t.rec.Finished != nil:
		s.field(drift.Skip{Value: true, Reason: fmt.Sprintf("its command has exited and restartPolicy is %s", t.rec.Spec.Spec.RestartPolicy)}, false, "running")
	default:
		s.field(true, j.Alive, "running")
		if j.Alive {
			s.field(true, !t.rec.Provisioning, "provisioned")
		}
		if t.rec.Outdated {
			s.field(false, true, "outdated")
		}
	}
	if !t.signalled.IsZero() {
		s.only(true, "stopping")
	}
	if exited(j) && !t.rec.Deleting {
		s.only(exitOf(j.Exit), "exit")
	}
}

// lastLines returns the end of the output, unless the command may have printed a secret.
func (t *target) lastLines() string {
	if t.LastLines == nil || t.rec.HadSecrets || t.rec.Spec.Spec.Sensitive() {
		return ""
	}
	return t.LastLines(HostName(t.name()))
}

// ran records the result of a run, and returns its error in terms of the jail.
func (t *target) ran(r drift.Result) error {
	t.report = r.Last()
	t.mu.Lock()
	defer t.mu.Unlock()
	waiting := errors.As(r.Err, new(*drift.Wait))
	// The engine reports what still differs after successful steps as an error.
	leftover := r.Err != nil && !waiting && r.Changed && t.report.Count(drift.Unreadable) == 0 && !slices.ContainsFunc(r.Steps, drift.Outcome.Failed)
	t.unfinished = t.unfinished && leftover
	switch {
	case t.unfinished:
		t.lastErr = nil
		return &drift.Wait{Until: t.Now(), Reason: "the change continues in the next run"}
	case leftover && exited(t.history.Running) && t.history.lastExit != nil && !t.rec.Deleting:
		t.lastErr = nil
		return fmt.Errorf("%s (see keel logs %s)", t.history.lastExit, t.name())
	case !waiting:
		t.lastErr = r.Err
	case t.progress != "" || r.Changed:
		t.lastErr = nil
	}
	return r.Err
}

// record changes the record of the jail, on disk first.
func (t *target) record(ctx context.Context, change func(*Record)) error {
	next := t.rec
	change(&next)
	if err := t.Store.Save(ctx, &next); err != nil {
		return err
	}
	t.rec = next
	return nil
}

// skipBackoff cancels the current backoff.
func (t *target) skipBackoff() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.backoff.Until = time.Time{}
}
