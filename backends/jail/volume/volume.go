// Package volume manages the data of the jails on one host: volumes, their snapshots and backups, and their moves
// to other nodes. All that it knows of jails comes through [Jails].
//
// Every operation acquires its volumes from the [Guard] first. operations.go lists what each may ignore.
package volume

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// CopyTimeout is the maximum time of an operation that copies volumes.
const CopyTimeout = 12 * time.Hour

// interval is the time between two rounds of a background loop.
const interval = 5 * time.Second

// Dataset returns the dataset of a volume. pool is the parent dataset of Keel's.
func Dataset(pool, volume string) string { return pool + "/keel/volumes/" + volume }

// Options configure a [Manager].
type Options struct {
	Driver driver.Driver
	Pool   string     // parent dataset of Keel's, such as "zroot"
	Node   string     // the name of this host in its backups
	Files  *host.Tree // its top directory gets NAME.volume.json, NAME.version.json and NAME.fence.json

	Jails   Jails
	Copies  Copies
	Secrets secret.Lookup // those of this host
	Allowed permission.Policy

	// OpenRepository returns the client for a repository, without any I/O. It is [Restic], except in tests.
	OpenRepository func(restic.Repository) Repository

	// CacheDir is for the caches of restic. Without it, there are none.
	CacheDir string

	// Tasks runs the requests. They wait until it is running, and return task.ErrStopped after that.
	Tasks *task.Group

	// KeepSnapshots is how many snapshots from before updates, and after failed ones, a volume keeps. Zero means DefaultKeepSnapshots.
	KeepSnapshots int

	// LowDiskSpace is the free space, in bytes, below which the disk is almost full. Zero selects the default of
	// [jailapi.Disk.Threshold].
	LowDiskSpace int64

	// BackupPause limits the pause of a jail for the snapshot of a backup.
	BackupPause time.Duration

	// WithLease, if set, calls create while no other node of the cluster creates the same backup repository.
	WithLease func(ctx context.Context, repository string, create func(context.Context) error) error

	// Done receives the results of background work. It may be called concurrently.
	Done func(drift.Result)

	Now func() time.Time
}

// A store is the volumes of one host as they are on disk: their datasets, their metadata and their backup
// repositories. All parts of a Manager share one store.
type store struct {
	Options

	metadata        *metadata.Store
	cluster         *Cluster
	repositoryLocks sync.Map     // the *repositoryLock by fingerprint
	copiesInUse     sync.RWMutex // has a reader for each copy of a jail that is needed
}

func (s *store) records() recordFiles { return recordFiles{files: s.Files} }

// A Manager manages the volumes of one host. Each field serves one kind of request, such as snapshots or backups. Its
// parts are safe for concurrent use.
type Manager struct {
	Guard     *Guard
	Owners    *Owners
	Admission *Admission
	Cluster   *Cluster
	Catalog   *Catalog
	Snapshots *Snapshots
	Archives  *Archives
	Backups   *Backups
	Verifier  *Verifier
	Moves     *Moves
	Trials    *Trials

	snapshotter *snapshotter
	scheduler   *backupScheduler
}

// NewManager returns a Manager. It accesses neither the driver nor the jails.
func NewManager(o Options) *Manager {
	o.KeepSnapshots = cmp.Or(o.KeepSnapshots, DefaultKeepSnapshots)

	var beside func(string) string
	if o.Driver.Beside != nil {
		beside = func(volume string) string { return o.Driver.Beside(Dataset(o.Pool, volume)) }
	}

	s := &store{Options: o, metadata: metadata.NewStore(o.Files, beside)}
	s.cluster = &Cluster{store: s}

	guard := &Guard{store: s, claims: map[string]*volumeClaim{}}
	snapshots := newSnapshotter(s, guard)
	scheduler := newBackupScheduler(s, guard, snapshots)

	m := &Manager{Guard: guard, Cluster: s.cluster, snapshotter: snapshots, scheduler: scheduler}

	m.Owners = &Owners{store: s, guard: guard}
	m.Snapshots = &Snapshots{store: s, snapshots: snapshots}
	m.Archives = &Archives{store: s, snapshots: snapshots, named: m.Snapshots}
	m.Backups = &Backups{store: s, snapshots: snapshots, scheduler: scheduler}
	m.Backups.backgroundJobs = &backgroundJobs{store: s, byVolume: map[string]*backgroundJob{}}
	m.Admission = &Admission{store: s, guard: guard, backups: m.Backups}
	m.Catalog = &Catalog{store: s, guard: guard, snapshots: snapshots, backups: m.Backups, parents: scheduler.parents}
	m.Verifier = &Verifier{store: s, backups: m.Backups}
	m.Moves = &Moves{store: s, guard: guard, snapshots: snapshots, catalog: m.Catalog}
	m.Trials = &Trials{store: s, guard: guard, snapshots: snapshots}

	return m
}

// Run cleans up after an earlier agent, and makes and verifies the backups that are due, until ctx is done. Call it once.
func (m *Manager) Run(ctx context.Context) {
	var loops sync.WaitGroup

	loops.Go(func() { m.snapshotter.run(ctx) })
	loops.Go(func() { m.scheduler.run(ctx) })
	loops.Go(func() { m.Verifier.run(ctx) })
	loops.Go(func() { m.scheduler.store.removeUnusedCaches(ctx) })
	loops.Wait()
}
