package jail

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"sync"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/core/drift"
)

// Options of a Manager.
type Options struct {
	Driver driver.Driver
	Store  *Store
	Pool   string // parent dataset of Keel's, such as "zroot"
	Node   string // its name distinguishes this host from all others on its networks
	Images *image.Store
	// Subnet provides the addresses of jails that declare none.
	Subnet netip.Prefix
	// HostPaths are the directories below which jails may mount host directories.
	HostPaths []string
	// ResolvConfs are the host's resolver configurations, in order of preference.
	ResolvConfs []string
	// MinReady is how long a command without a readiness probe must run to be ready.
	MinReady time.Duration
	// LastLines, if set, returns the end of a jail's output, by its name on the host.
	LastLines func(name string) string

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
// backoff when they end, and deletes them.
type Manager struct {
	options  Options
	host     *hostCache
	loop     drift.Loop
	targets  map[string]*target // by name; only for the loop's goroutine
	readErr  map[string]error   // read errors of records by name; only for the loop's goroutine
	probes   prober
	shutdown bool // only for the loop's goroutine
	since    time.Time

	mu        sync.Mutex
	snapshots map[string]snapshot // by name
}

// NewManager reads the records. It does not access the host. A jail whose record cannot be
// read is left unchanged, and the others are managed. See Status.
func NewManager(ctx context.Context, o Options) (*Manager, error) {
	records, readErr, err := o.Store.Load(ctx)
	if err != nil {
		return nil, err
	}
	m := &Manager{options: o, host: &hostCache{drv: o.Driver}, targets: make(map[string]*target, len(records)),
		readErr: readErr, since: o.Now(), snapshots: make(map[string]snapshot, len(records))}
	m.loop.Begin = func(context.Context, int) { m.host.forget() } // list the host once in a pass
	m.loop.Schedule.Coalesce = true
	m.loop.Deadline, m.loop.Options, m.loop.Done, m.loop.Now = Deadline, o.Options, m.done, o.Now
	m.loop.Refresh, m.loop.Poll = m.retryUnreadable, interval
	for _, r := range records {
		m.add(r)
	}
	for name, err := range readErr {
		m.publish(name, unreadable(err))
	}
	return m, nil
}

// retryUnreadable retries the unreadable records. A jail whose record was removed is no longer
// managed.
func (m *Manager) retryUnreadable(context.Context) error {
	if m.options.Begin != nil {
		m.options.Begin()
	}
	for name := range m.readErr {
		r, err := m.options.Store.read(name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			m.unpublish(name)
		case err != nil:
			m.readErr[name] = err
			m.publish(name, unreadable(err))
			m.options.Done(drift.Result{Target: targetID(name), Err: err})
			continue
		default:
			m.add(r)
		}
		delete(m.readErr, name)
	}
	return nil
}

// add starts to manage a jail that has a record.
func (m *Manager) add(r Record) {
	name := r.Spec.Metadata.Name
	t := &target{host: m.host, Options: &m.options, rec: r, shutdown: m.shutdown}
	m.targets[name] = t
	m.publish(name, t.status())
	m.loop.Schedule.Put(drift.Item{
		ID: targetID(name), Interval: interval, Target: func() drift.Target { return t },
	}, m.options.Now(), 0)
}

// Run manages the jails until ctx is done and returns ctx.Err(). The jails keep running.
// Call it once.
func (m *Manager) Run(ctx context.Context) error {
	var background sync.WaitGroup
	defer background.Wait()
	m.probes.start = func(name string, w *watch) context.CancelFunc {
		ctx, cancel := context.WithCancel(ctx)
		background.Go(func() { m.watch(ctx, name, w) })
		return cancel
	}
	background.Go(func() {
		for sleep(ctx, interval) {
			m.collect(ctx, m.loop.Call)
		}
	})
	return m.loop.Run(ctx)
}

// done records the result of a run and removes a jail that was deleted.
func (m *Manager) done(r drift.Result) {
	name := nameOf(r.Target)
	if t := m.targets[name]; t != nil {
		r.Err = t.ran(r)
		if t.unfinished {
			m.loop.Wake(r.Target)
		}
		t.unfinished = false
		m.probes.update(t)
		if t.gone {
			delete(m.targets, name)
			m.loop.Schedule.Remove(r.Target)
			m.unpublish(name)
		} else {
			m.publish(name, t.status())
		}
		t.progress = ""
	}
	m.options.Done(r)
}

// Apply records the spec of a jail and runs it at once. The error reports why it was not
// recorded; the Result has the result of the run, which later passes retry. If ctx is done
// during the run, that continues, and the Result only has the error of ctx. Do not change j
// after the call. Run must be running.
//
// With recreate, a jail is replaced if an immutable field or its image's digest has changed.
func (m *Manager) Apply(ctx context.Context, j *apijail.Jail, recreate bool) (drift.Result, error) {
	img, err := m.resolve(ctx, j, recreate)
	if err != nil {
		return drift.Result{}, err
	}
	recorded := false
	res, err := m.do(ctx, j.Metadata.Name, func(ctx context.Context) (err error) {
		recorded, err = m.apply(ctx, j, img, recreate)
		return err
	})
	if err == nil && recorded {
		res.Changed = true
		res.Steps = slices.Concat([]drift.Outcome{{Step: storing(j), Changed: true}}, m.sharing(j), res.Steps)
	}
	return res, err
}

// storing is the step that records a spec.
func storing(j *apijail.Jail) drift.Step {
	return drift.Step{Text: "store the document of " + j.Metadata.Name}
}

// Delete records that a jail must be deleted and deletes it at once, without its
// volumes. The error of the Result is a drift.Wait while the command is still ending.
// After that, a failure or an interruption the Manager continues by itself. ErrNotFound:
// there is no record with that name. It treats the end of ctx like Apply. Run must be
// running.
func (m *Manager) Delete(ctx context.Context, name string) (drift.Result, error) {
	return m.do(ctx, name, func(ctx context.Context) error { return m.delete(ctx, name) })
}

// Continue continues a deletion at once. ErrNotFound: that jail is gone. Another one with its
// name stays.
func (m *Manager) Continue(ctx context.Context, name string) (drift.Result, error) {
	return m.do(ctx, name, func(ctx context.Context) error {
		if t := m.targets[name]; t == nil || !t.rec.Deleting || t.rec.Next != nil {
			return fmt.Errorf("delete jail %s: %w", name, driver.ErrNotFound)
		}
		return m.delete(ctx, name)
	})
}

// do calls record and then runs the jail, see Apply.
func (m *Manager) do(ctx context.Context, name string, record func(context.Context) error) (drift.Result, error) {
	var run drift.Result
	var failed error
	if !finished(ctx, func(recorded func()) {
		run, failed = m.loop.Do(ctx, targetID(name), func(ctx context.Context) error {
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

// finished runs f and reports whether it completed. If ctx is done after f has called
// begun, f continues in the background.
func finished(ctx context.Context, f func(begun func())) bool {
	begun, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		f(func() { close(begun) })
	}()
	select {
	case <-done:
		return true
	case <-ctx.Done():
	}
	select { // neither takes long now
	case <-done:
		return true
	case <-begun:
		return false
	}
}

// apply records the spec of a jail. It reports whether the record changed.
func (m *Manager) apply(ctx context.Context, j *apijail.Jail, img *image.Image, recreate bool) (changed bool, err error) {
	if err := j.Validate().Err(); err != nil {
		return false, err
	}
	m.host.forget()
	r, err := m.admit(ctx, m.host, j, img, recreate)
	if err != nil {
		return false, err
	}
	if img != nil {
		m.options.Images.Retry(img)
	}
	t, known := m.targets[j.Metadata.Name]
	if known {
		return m.change(ctx, t, func(old *Record) { *old = r })
	}
	r.EpairOrdinal = m.nextOrdinal()
	if err := m.options.Store.Save(ctx, &r); err != nil {
		return false, err
	}
	m.add(r)
	return true, nil
}

// change edits a record on an operator's request. A real change skips the current backoff.
func (m *Manager) change(ctx context.Context, t *target, edit func(*Record)) (changed bool, err error) {
	next := t.rec
	if edit(&next); sameJSON(t.rec, next) {
		return false, nil
	}
	if err := t.record(ctx, edit); err != nil {
		return false, err
	}
	t.skipBackoff()
	m.publish(t.name(), t.status())
	return true, nil
}

// lookup returns the target of a jail, or ErrNotFound.
func (m *Manager) lookup(name string) (*target, error) {
	if t := m.targets[name]; t != nil {
		return t, nil
	}
	return nil, cmp.Or(m.readErr[name], driver.ErrNotFound)
}

// nextOrdinal returns the highest ordinal in use plus one, at least 1.
func (m *Manager) nextOrdinal() int {
	highest := 0
	for _, t := range m.targets {
		highest = max(highest, t.rec.EpairOrdinal)
	}
	return highest + 1
}

func (m *Manager) delete(ctx context.Context, name string) error {
	t, err := m.lookup(name)
	if err == nil && !t.rec.Deleting {
		err = m.checkDestroy(ctx, t.rootDataset())
	}
	if err != nil {
		return fmt.Errorf("delete jail %s: %w", name, err)
	}
	if !t.rec.Deleting || t.rec.Next != nil {
		if err := t.record(ctx, func(r *Record) { r.Deleting, r.Next = true, nil }); err != nil {
			return err
		}
	}
	t.skipBackoff()
	m.publish(name, t.status())
	return nil
}
