package jail

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

// Options of a Keeper.
type Options struct {
	Driver driver.Driver
	Store  *Store
	Pool   string // parent dataset of Keel's, such as "zroot"
	Node   string // its name distinguishes this host from all others on its networks
	// Options for every run of a jail.
	Options drift.Options
	// Begin, if set, is called at least every five seconds, but not during a run.
	Begin func()
	// Done receives the result of every run, and regularly the error of an unreadable record.
	Done func(drift.Result)
	Now  func() time.Time
}

// interval is the time between runs of a jail.
const interval = 5 * time.Second

// Deadline is the maximum time of one run.
const Deadline = 5 * time.Minute

// A Manager manages the jails that have a record: it creates them, restarts them with
// back-off when they end, and deletes them.
type Manager struct {
	options Options
	host    *looker
	loop    drift.Loop
	targets map[string]*target // by name; only for the loop's goroutine
	frozen  map[string]error   // why records cannot be read, by name; the same
	since   time.Time

	mu    sync.Mutex
	shown map[string]shown // by name
}

// NewKeeper reads the records. It does not access the host. A jail whose record cannot be
// read stays as it is, and the others are managed. See Status.
func NewKeeper(ctx context.Context, o Options) (*Manager, error) {
	records, frozen, err := o.Store.Load(ctx)
	if err != nil {
		return nil, err
	}
	k := &Manager{options: o, host: &looker{drv: o.Driver}, targets: make(map[string]*target, len(records)),
		frozen: frozen, since: o.Now(), shown: make(map[string]shown, len(records))}
	k.loop.Begin = func(context.Context, int) { k.host.forget() } // list the host once in a pass
	k.loop.Deadline, k.loop.Options, k.loop.Done, k.loop.Now = Deadline, o.Options, k.done, o.Now
	k.loop.Refresh, k.loop.Poll = k.thaw, interval
	for _, r := range records {
		k.add(r)
	}
	for name, err := range frozen {
		k.show(name, unreadable(err))
	}
	return k, nil
}

// thaw reads the unreadable records again. A jail whose record was moved away is no longer
// managed.
func (k *Manager) thaw(context.Context) error {
	if k.options.Begin != nil {
		k.options.Begin()
	}
	for name := range k.frozen {
		r, err := k.options.Store.read(name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			k.hide(name)
		case err != nil:
			k.frozen[name] = err
			k.show(name, unreadable(err))
			k.options.Done(drift.Result{Target: targetID(name), Err: err})
			continue
		default:
			k.add(r)
		}
		delete(k.frozen, name)
	}
	return nil
}

// add starts to manage a jail that has a record.
func (k *Manager) add(r Record) {
	name := r.Spec.Metadata.Name
	t := &target{host: k.host, store: k.options.Store, pool: k.options.Pool, node: k.options.Node, now: k.options.Now, rec: r}
	k.targets[name] = t
	k.show(name, t.status())
	k.loop.Schedule.Put(drift.Item{
		ID: targetID(name), Interval: interval, Target: func() drift.Target { return t },
	}, k.options.Now(), 0)
}

// Run manages the jails until ctx ends and returns ctx.Err(). The jails keep running.
// Call it once.
func (k *Manager) Run(ctx context.Context) error { return k.loop.Run(ctx) }

// done records the result of a run and removes a jail that was deleted.
func (k *Manager) done(r drift.Result) {
	name := nameOf(r.Target)
	if t := k.targets[name]; t != nil {
		t.ran(r)
		if t.gone {
			delete(k.targets, name)
			k.loop.Schedule.Remove(r.Target)
			k.hide(name)
		} else {
			k.show(name, t.status())
		}
	}
	k.options.Done(r)
}

// Apply records the spec of a jail and runs it at once. The error says why it was not
// recorded; the Result has the result of the run, which later passes retry. If ctx ends
// during the run, that goes on, and the Result only has the error of ctx. Do not change j
// after the call. Run must be running.
func (k *Manager) Apply(ctx context.Context, j *apijail.Jail) (drift.Result, error) {
	recorded := false
	res, err := k.do(ctx, j.Metadata.Name, func(ctx context.Context) (err error) {
		recorded, err = k.apply(ctx, j)
		return err
	})
	if err == nil && recorded {
		res.Changed = true
		res.Steps = slices.Concat([]drift.Outcome{{Step: storing(j), Changed: true}}, k.sharing(j), res.Steps)
	}
	return res, err
}

// storing is the step that records a spec.
func storing(j *apijail.Jail) drift.Step {
	return drift.Step{Text: "store the document of " + j.Metadata.Name}
}

// Delete records that a jail must be deleted and deletes it at once, without its
// volumes. The error of the Result is a drift.Wait while the command is still ending.
// After that, a failure or an interruption the Keeper continues by itself. ErrNotFound:
// there is no record with that name. It treats the end of ctx like Apply. Run must be
// running.
func (k *Manager) Delete(ctx context.Context, name string) (drift.Result, error) {
	return k.do(ctx, name, func(ctx context.Context) error { return k.delete(ctx, name) })
}

// Continue continues a deletion at once. ErrNotFound: that jail is gone. Another one with its
// name stays.
func (k *Manager) Continue(ctx context.Context, name string) (drift.Result, error) {
	return k.do(ctx, name, func(ctx context.Context) error {
		if t := k.targets[name]; t == nil || !t.rec.Deleting {
			return fmt.Errorf("delete jail %s: %w", name, driver.ErrNotFound)
		}
		return k.delete(ctx, name)
	})
}

// do calls record and then runs the jail, see Apply.
func (k *Manager) do(ctx context.Context, name string, record func(context.Context) error) (drift.Result, error) {
	var run drift.Result
	var failed error
	if !finished(ctx, func(recorded func()) {
		run, failed = k.loop.Do(ctx, targetID(name), func(ctx context.Context) error {
			err := record(ctx)
			if err == nil {
				recorded()
			}
			return err
		})
	}) {
		return drift.Result{Target: targetID(name), Err: ctx.Err()}, nil
	}
	return run, failed
}

// finished calls f and reports whether it has ended. If ctx ends after f has called begun, f
// goes on, and finished does not wait for it.
func finished(ctx context.Context, f func(begun func())) bool {
	begun, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		f(func() { close(begun) })
	}()
	select {
	case <-ended:
		return true
	case <-ctx.Done():
	}
	select { // neither takes long now
	case <-ended:
		return true
	case <-begun:
		return false
	}
}

// apply records the spec of a jail. It reports whether the record changed.
func (k *Manager) apply(ctx context.Context, j *apijail.Jail) (changed bool, err error) {
	if err := j.Validate().Err(); err != nil {
		return false, err
	}
	if err := k.conflict(j); err != nil {
		return false, err
	}
	t, known := k.targets[j.Metadata.Name]
	if !known {
		if err := k.room(ctx, k.host, j); err != nil {
			return false, err
		}
		r := Record{Spec: j, EpairOrdinal: k.nextOrdinal(), Provisioning: true}
		if err := k.options.Store.Save(ctx, &r); err != nil {
			return false, err
		}
		k.add(r)
		return true, nil
	}
	changed, err = t.replace(ctx, j)
	if err == nil {
		k.show(j.Metadata.Name, t.status())
	}
	return changed, err
}

// conflict returns why a valid spec cannot be recorded, or nil. It is safe for concurrent
// use.
func (k *Manager) conflict(j *apijail.Jail) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	name := j.Metadata.Name
	there, known := k.shown[name]
	switch {
	case there.frozen != nil:
		return fmt.Errorf("apply jail %s: %w", name, there.frozen)
	case known && there.record.Deleting:
		return refuse(driver.ErrBusy, "apply jail %s: it is being deleted, apply it again when it is gone", name)
	case known:
		if err := apijail.Transition(there.record.Spec, j); err != nil {
			return err
		}
	}
	if err := k.clash(j); err != nil {
		return fmt.Errorf("apply jail %s: %w", name, err)
	}
	return nil
}

// clash returns an error if the jail conflicts with another one. It is called with k.mu
// held.
func (k *Manager) clash(j *apijail.Jail) error {
	mine := linkOf(k.options.Node, j)
	sizes := map[string]apijail.Memory{}
	for _, v := range j.Spec.Volumes {
		sizes[v.Name] = v.Size
	}
	for _, name := range slices.Sorted(maps.Keys(k.shown)) {
		other := k.shown[name].record
		if name == j.Metadata.Name || other.Spec == nil {
			continue
		}
		switch its := linkOf(k.options.Node, other.Spec); {
		case its.Name == mine.Name:
			return refuse(driver.ErrExists, "metadata.name: the interfaces of jails %s and %s would have the same name: choose another name", name, j.Metadata.Name)
		case its.Address.Addr() == mine.Address.Addr():
			return refuse(driver.ErrExists, "spec.network.address: %s is that of jail %s already: choose another address", mine.Address.Addr(), name)
		case its.Gateway.Addr() == mine.Address.Addr():
			return refuse(driver.ErrExists, "spec.network.address: %s is the gateway of jail %s: choose another address", mine.Address.Addr(), name)
		case its.Address.Addr() == mine.Gateway.Addr():
			return refuse(driver.ErrExists, "spec.network.address: its gateway %s is jail %s: choose another network", mine.Gateway.Addr(), name)
		}
		for _, v := range other.Spec.Spec.Volumes {
			size, shared := sizes[v.Name]
			mine, _ := size.Bytes() // both are valid
			its, _ := v.Size.Bytes()
			if shared && mine != its {
				return refuse(driver.ErrExists, "spec.volumes: volume %s has size %s in jail %s, and cannot have %s here: declare the same size, or another volume", v.Name, v.Size, name, size)
			}
			if shared && (holds(j, v.Name) || holds(other.Spec, v.Name)) {
				return refuse(driver.ErrExists, "spec.volumes: jail %s shares volume %s, so no other volume may be mounted in it: mount that elsewhere", name, v.Name)
			}
		}
	}
	return nil
}

// holds reports whether a jail mounts another volume in this one. If jails share it, one could
// replace the mount point of the other by a symlink.
func holds(j *apijail.Jail, volume string) bool {
	i := slices.IndexFunc(j.Spec.Volumes, func(v apijail.Volume) bool { return v.Name == volume })
	return i >= 0 && slices.ContainsFunc(j.Spec.Volumes, func(v apijail.Volume) bool {
		return strings.HasPrefix(v.MountPath, j.Spec.Volumes[i].MountPath+"/")
	})
}

// nextOrdinal returns the highest ordinal in use plus one, at least 1.
func (k *Manager) nextOrdinal() int {
	highest := 0
	for _, t := range k.targets {
		highest = max(highest, t.rec.EpairOrdinal)
	}
	return highest + 1
}

func (k *Manager) delete(ctx context.Context, name string) error {
	t, known := k.targets[name]
	if err := k.frozen[name]; err != nil {
		return fmt.Errorf("delete jail %s: %w", name, err)
	}
	if !known {
		return fmt.Errorf("delete jail %s: %w", name, driver.ErrNotFound)
	}
	if !t.rec.Deleting {
		if err := t.record(ctx, func(r *Record) { r.Deleting = true }); err != nil {
			return err
		}
	}
	t.hurry()
	k.show(name, t.status())
	return nil
}
