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

// Options of a Host.
type Options struct {
	Driver driver.Driver
	Pool   string     // parent dataset of Keel's, such as "zroot"
	Node   string     // the name of this host in its backups
	Files  *host.Tree // its top directory gets NAME.volume.json, NAME.version.json and NAME.fence.json

	Jails   Jails
	Copies  Copies
	Secrets secret.Lookup // those of this host
	Allowed permission.Policy

	// OpenRepository does no I/O. It is [Restic], except in tests.
	OpenRepository func(restic.Repository) Repository

	// CacheDir is for the caches of restic. Without it, there are none.
	CacheDir string

	// Tasks runs the requests. They wait until it is running, and return task.ErrStopped after that.
	Tasks *task.Group

	// KeepSnapshots is how many snapshots from before updates, and after failed ones, a volume keeps. Zero means DefaultKeepSnapshots.
	KeepSnapshots int

	// BackupPause limits the pause of a jail for the snapshot of a backup.
	BackupPause time.Duration

	// WithLease, if set, calls create while no other node of the cluster creates the same backup repository.
	WithLease func(ctx context.Context, repository string, create func(context.Context) error) error

	// Done receives the results of background work. It may be called concurrently.
	Done func(drift.Result)

	Now func() time.Time

	// NewHost adds what all parts share.
	labels      *metadata.Store
	cluster     *Cluster
	turns       *sync.Map     // the *repositoryTurns by fingerprint
	copiesInUse *sync.RWMutex // has a reader for each copy of a jail that is needed
}

func (o *Options) store() store { return store{files: o.Files} }

// A Host has the volumes of one host. Its parts are safe for concurrent use.
type Host struct {
	Guard     *Guard
	Gate      *Gate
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

// NewHost accesses neither the driver nor the jails.
func NewHost(o Options) *Host {
	o.KeepSnapshots = cmp.Or(o.KeepSnapshots, DefaultKeepSnapshots)

	var beside func(string) string
	if o.Driver.Beside != nil {
		beside = func(volume string) string { return o.Driver.Beside(Dataset(o.Pool, volume)) }
	}

	o.labels = metadata.NewStore(o.Files, beside)
	o.cluster = &Cluster{options: &o}
	o.turns = new(sync.Map)
	o.copiesInUse = new(sync.RWMutex)

	guard := &Guard{options: &o, claims: map[string]*volumeClaim{}}
	snapshots := newSnapshotter(&o, guard)
	scheduler := newBackupScheduler(&o, guard, snapshots)

	h := &Host{Guard: guard, Cluster: o.cluster, snapshotter: snapshots, scheduler: scheduler}

	h.Snapshots = &Snapshots{options: &o, snapshots: snapshots}
	h.Archives = &Archives{options: &o, snapshots: snapshots, named: h.Snapshots}
	h.Backups = &Backups{options: &o, snapshots: snapshots, scheduler: scheduler}
	h.Backups.errands = &errands{options: &o, byVolume: map[string]*errand{}}
	h.Gate = &Gate{options: &o, guard: guard, backups: h.Backups, since: o.Now()}
	h.Catalog = &Catalog{options: &o, guard: guard, snapshots: snapshots, backups: h.Backups, parents: scheduler.parents}
	h.Verifier = &Verifier{options: &o, backups: h.Backups}
	h.Moves = &Moves{options: &o, guard: guard, snapshots: snapshots, catalog: h.Catalog}
	h.Trials = &Trials{options: &o, guard: guard, snapshots: snapshots}

	return h
}

// Run cleans up after an earlier agent, and makes and verifies the backups that are due, until ctx is done. Call it once.
func (h *Host) Run(ctx context.Context) {
	var loops sync.WaitGroup

	loops.Go(func() { h.snapshotter.run(ctx) })
	loops.Go(func() { h.scheduler.run(ctx) })
	loops.Go(func() { h.Verifier.run(ctx) })
	loops.Go(func() { h.scheduler.options.removeUnusedCaches(ctx) })
	loops.Wait()
}
