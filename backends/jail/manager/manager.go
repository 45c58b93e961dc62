package manager

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/internal/bundle"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/manager/usage"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/core/drift"
)

// Options configure a [Manager]: its driver, its stores, and what the host allows its jails.
type Options struct {
	Driver driver.Driver
	Store  *Store
	Images *image.Store
	Pool   string // the parent of Keel's datasets, such as "zroot"
	Node   string // a name that distinguishes this host from all others on its networks

	// Machine identifies this host in its backups.
	Machine volume.Machine

	// Subnet provides the addresses of jails that declare none.
	Subnet netip.Prefix

	// Allowed says which paths, devices and privileges of the host the jails may use.
	Allowed permission.Policy

	// UserNamespaces gives a user namespace to each jail that does not declare hostUsers.
	UserNamespaces bool

	// ResolvConfs are the host's resolver configurations, in order of preference.
	ResolvConfs []string

	// HostsDir is an existing directory for the /etc/hosts files of the jails. If it is empty, jails cannot find each
	// other by name.
	HostsDir string

	// MinReady is how long a command without a readiness probe must run to be ready.
	MinReady time.Duration

	// KeepSnapshots is how many snapshots from updates each volume keeps. See volume.Options.
	KeepSnapshots int

	// LowDiskSpace is the free space, in bytes, below which the disk is almost full. See volume.Options.
	LowDiskSpace int64

	// BackupCache is a directory for restic's caches. It may be empty.
	BackupCache string

	// BackupPause limits how long a jail is paused while the snapshot for a backup is taken.
	BackupPause time.Duration

	// AddHostSettings, if set, adds the agent's settings and the timers that an application needs to its backup.
	AddHostSettings func(*bundle.Bundle)

	// WithLease, if set, calls create while no other node of the cluster creates the same backup repository.
	WithLease func(ctx context.Context, repository string, create func(context.Context) error) error

	// ClusterImages, if set, returns the digests of the images that a control plane may assign to this node.
	ClusterImages func(context.Context) ([]string, error)

	// LastLines, if set, returns the last lines of a jail's output. name is the jail's name on the host.
	LastLines func(name string) string

	// Output, if set, returns the last lines that a jail has written since a time. name is the jail's name on the host.
	Output func(ctx context.Context, name string, since time.Time) string

	// Traffic knows which jails are backends of the host's Ingresses. If it is nil, no jail gets a surge replica.
	Traffic Traffic

	// Ingresses, if set, lets a rollback restore the Ingresses of an application.
	Ingresses IngressStore

	// Options are passed to the drift engine for every run of a jail. Runs of different jails are concurrent.
	Options drift.Options

	// Begin, if set, is called at the beginning of each regular pass, which is every five seconds. It is not called
	// while a run is stuck, which means that the run has not returned after its deadline of five minutes.
	Begin func()

	// Done receives the result of every run. For an unreadable record, it receives the error in each regular pass.
	// Calls of Done are never concurrent.
	Done func(drift.Result)

	Now func() time.Time
}

// A Manager manages the jails that have a record: it creates them, restarts them with backoff when they exit, and
// deletes them. It is safe for concurrent use.
//
// Methods that change something wait until Run has been called, and return task.ErrStopped once Run has ended.
type Manager struct {
	Secrets *Secrets
	Volumes *volume.Manager
	Usage   *usage.Meter

	options   *Options
	since     time.Time
	tasks     *task.Group
	host      *hostCache
	registry  *registry
	admission *admitter
	workers   *workerPool
	collector *collector
	presence  *presenceCheck
	surges    *surgeController
}

// NewManager returns a Manager for the records in o.Store. It does not access the host. If a jail's record cannot be
// read, that jail is left unchanged and Status reports the error, while the other jails are managed as usual.
func NewManager(ctx context.Context, o Options) (*Manager, error) {
	records, unreadable, err := o.Store.Load(ctx)
	if err != nil {
		return nil, err
	}

	secrets, err := secret.OpenStore(o.Store.files)
	if err != nil {
		return nil, err
	}

	o.Driver = driver.Share(o.Driver)
	o.Done = oneAtATime(o.Done)

	m := &Manager{
		options:   &o,
		since:     o.Now(),
		tasks:     task.NewGroup(),
		registry:  newRegistry(),
		collector: &collector{options: &o},
	}

	m.host = newHostCache(m.options, m.registry)
	m.admission = newAdmitter(m.options, m.registry)
	m.presence = &presenceCheck{options: m.options, registry: m.registry}
	m.workers = newWorkerPool(m.options, m.tasks, m.host, m.registry, m.admission, secrets)
	m.surges = &surgeController{options: m.options, registry: m.registry, workers: m.workers, since: m.since}
	m.Secrets = &Secrets{store: secrets, registry: m.registry, workers: m.workers, ingresses: m.options.Ingresses}

	m.Usage = usage.NewMeter(usage.Options{
		Host:  o.Driver.Meter,
		Jails: func() []usage.Jail { return m.registry.metered(o.Pool) },
		Tasks: m.tasks,
		Now:   o.Now,
	})

	m.Volumes = volume.NewManager(m.volumeOptions())
	m.workers.volumes = m.Volumes
	m.admission.owners = m.Volumes.Owners

	for name, rec := range records {
		m.workers.add(name).manage(rec)
	}

	for name, err := range unreadable {
		m.workers.add(name).setUnreadable(err)
	}

	return m, nil
}

func (m *Manager) volumeOptions() volume.Options {
	o := m.options

	return volume.Options{
		Driver:         o.Driver,
		Pool:           o.Pool,
		Node:           o.Node,
		Machine:        o.Machine,
		Files:          o.Store.files,
		Jails:          volumeUsers{options: o, registry: m.registry, admission: m.admission, workers: m.workers},
		Copies:         jailCopies{options: o, registry: m.registry, host: m.host, prober: m.workers.prober},
		Attachments:    bundler{options: o, registry: m.registry, secrets: m.Secrets.store}.attachments,
		Secrets:        m.Secrets.store.Lookup,
		Allowed:        o.Allowed,
		Tasks:          m.tasks,
		OpenRepository: volume.Restic,
		KeepSnapshots:  o.KeepSnapshots,
		NeedsSnapshot:  func(name string) bool { return m.workers.releases.NeedsSnapshot(name) },
		LowDiskSpace:   o.LowDiskSpace,
		BackupPause:    o.BackupPause,
		CacheDir:       o.BackupCache,
		WithLease:      o.WithLease,
		Done:           o.Done,
		Now:            o.Now,
	}
}

func oneAtATime(done func(drift.Result)) func(drift.Result) {
	var mu sync.Mutex

	return func(result drift.Result) {
		mu.Lock()
		defer mu.Unlock()

		done(result)
	}
}

// Run manages the jails until ctx is done. It then waits for the changes in progress to end, and returns ctx.Err(). The
// jails keep running. Call Run only once.
func (m *Manager) Run(ctx context.Context) error {
	m.tasks.Run(ctx,
		m.workers.dispatch,
		m.collector.run,
		m.collectImagesRegularly,
		m.presence.run,
		m.surges.run,
		m.Volumes.Run,
	)

	return ctx.Err()
}

// Apply stores the spec of a jail, and then creates or updates the jail to match. Do not modify j
// after the call. recreate allows Apply to replace the jail if an immutable field or the image's
// digest has changed.
//
// An error means that the spec was not stored. A failure to change the host is reported in the
// Result instead, and the Manager retries later. If ctx is done early, the work continues in the
// background, and the Result holds only the error of ctx.
func (m *Manager) Apply(ctx context.Context, j *apijail.Jail, recreate bool) (drift.Result, error) {
	return m.ApplyWith(ctx, j, ApplyOptions{Recreate: recreate})
}

// ApplyOptions are the query parameters of [jailapi.PutJail].
type ApplyOptions struct {
	Recreate  bool
	Start     bool
	NoStart   bool
	NewRoot   bool
	Grace     apijail.Period
	Replacing []string
}

// ApplyWith is like Apply, but accepts all the options that a jail needs when it is applied together with other
// documents, as in keel compose up.
func (m *Manager) ApplyWith(ctx context.Context, j *apijail.Jail, o ApplyOptions) (drift.Result, error) {
	secrets, err := secret.Bind(&j.Spec, m.Secrets.store.Lookup)
	if err != nil {
		return drift.Result{}, jailapi.Invalid.Errorf("apply jail %s: %v", j.Metadata.Name, err)
	}

	var run pendingRun
	var recorded bool

	err = m.takePorts(ctx, j, o.Replacing, func() (err error) {
		run, recorded, err = m.submit(ctx, j, secrets, o)
		return err
	})
	if err != nil {
		return drift.Result{}, err
	}

	result := run.wait(ctx)
	if recorded {
		stored := []drift.Outcome{{Step: storing(j), Changed: true}}
		result.Steps = slices.Concat(stored, m.sharing(j), result.Steps)
		result.Changed = true
	}

	return result, nil
}

// Submit is like Apply, but waits at most a second for the host to match the spec. The result is then available from
// Status. Use Submit to change several jails in a row, so that a slow jail does not hold up the rest. The jail gets the
// given secrets, and not the Secrets of this host.
func (m *Manager) Submit(ctx context.Context, j *apijail.Jail, secrets apijail.BoundSecrets, recreate bool) error {
	run, _, err := m.submit(ctx, j, secrets, ApplyOptions{Recreate: recreate})
	if err == nil {
		run.waitBriefly(ctx)
	}

	return err
}

// submit records a spec and begins to make the host match it. It reports whether the record changed.
func (m *Manager) submit(
	ctx context.Context, j *apijail.Jail, secrets apijail.BoundSecrets, o ApplyOptions,
) (run pendingRun, recorded bool, err error) {
	req, err := m.admission.resolve(ctx, j, secrets, o.Recreate)
	if err != nil {
		return run, false, err
	}

	current, _ := m.registry.get(j.Metadata.Name)
	latest := current.record.Latest().Version
	terms := m.workers.releases.TermsFor(latest, req.record())

	req = req.keepingImage(latest, j, terms.Rejection)
	req.start = o.Start
	req.noStart = o.NoStart
	req.release = terms.Release
	req.isGuarded = terms.IsGuarded
	req.mayMigrate = terms.MayMigrate
	req.newRoot = req.newRoot || o.NewRoot

	m.Volumes.Moves.DropStaleFences(ctx, req.volumes())

	run, err = m.workers.submit(ctx, j.Metadata.Name, func(ctx context.Context, w *worker) (err error) {
		recorded, err = w.admit(ctx, req)
		if err == nil && o.Grace != "" && w.target.rec.IsOutdated() {
			w.target.stopping.grace = o.Grace
		}

		return err
	})

	return run, recorded, err
}

// storing returns the step "store the document of NAME", which is only shown to the user and
// performs no action.
func storing(j *apijail.Jail) drift.Step {
	return drift.Step{Text: "store the document of " + j.Metadata.Name}
}

// sharing returns a note for each volume that the jail shares with a jail outside its application. The sharing may be a
// mistake: someone may have copied a document and forgotten to rename the volume.
func (m *Manager) sharing(j *apijail.Jail) []drift.Outcome {
	var notes []drift.Outcome
	for _, v := range j.Spec.Volumes {
		others := slices.DeleteFunc(m.registry.volumeUsers(v.Name), func(name string) bool {
			other, _ := m.registry.get(name)
			isIntended := j.Metadata.Application() != "" && other.record.Spec != nil &&
				other.record.Spec.Metadata.Application() == j.Metadata.Application()

			return name == j.Metadata.Name || isIntended
		})

		if len(others) > 0 && v.HostPath == "" {
			notes = append(notes, drift.Outcome{Step: drift.Step{
				Text: fmt.Sprintf("share volume %s with jail %s", v.Name, strings.Join(others, " and jail ")),
				Note: "they write to the same files",
			}})
		}
	}

	return notes
}

// Policy returns what the operator of the host allows its jails. The caller must not modify the lists.
func (m *Manager) Policy() permission.Policy { return m.options.Allowed }
