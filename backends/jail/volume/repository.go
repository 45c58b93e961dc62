package volume

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/backends/jail/storage/restic"
)

// A Repository stores backups. See [restic.Repository] for its methods.
type Repository interface {
	Create(ctx context.Context) error
	Store(ctx context.Context, dir string, b restic.Backup) (id string, size int64, err error)
	List(ctx context.Context, volume string) ([]restic.Backup, error)
	Restore(ctx context.Context, b restic.Backup, dir string, budget int64) error
	StoreDump(ctx context.Context, dump restic.Dump, b restic.Backup) (id string, size int64, err error)
	ReadDump(ctx context.Context, b restic.Backup, load func(context.Context, io.Reader) error) error
	Forget(ctx context.Context, ids []string, prune bool) error

	AddMissing(ctx context.Context, b restic.Backup, dir string) error
	Extract(ctx context.Context, b restic.Backup, path string, to io.Writer) error
	ReadAll(ctx context.Context, b restic.Backup) error
	Check(ctx context.Context, part, parts int) error
	Repair(ctx context.Context, packs []string) error

	Attachments(ctx context.Context) ([]restic.Attachment, error)
	StoreAttachment(ctx context.Context, key, machine string, write restic.Dump) error
	ReadAttachment(ctx context.Context, a restic.Attachment, load func(io.Reader) error) error
}

// Restic returns the Repository that runs the restic program.
func Restic(r restic.Repository) Repository { return r }

// An allowedRepository is a backup repository whose location the agent's allow-list permits.
type allowedRepository struct {
	Repository

	uncached    Repository
	fingerprint string // see restic.Config.Fingerprint
	lock        *repositoryLock
}

// repository returns the client for the repository in a Secret. It checks the allow-list on every call, because the
// operator may have withdrawn the permission since the jail was applied.
func (s *store) repository(secret BackupSecret) (allowedRepository, error) {
	if secret.Values == nil {
		return allowedRepository{}, jailapi.Invalid.Errorf("the Secret %s for the volume's backups is missing: "+
			"apply the Secret again", secret.Name)
	}

	config, err := s.Allowed.CheckBackup(secret.Name, secret.Values)
	if err != nil {
		return allowedRepository{}, err
	}

	fingerprint := config.Fingerprint()

	program := restic.Repository{Config: config, LostHosts: s.cluster.lostHosts()}
	uncached := s.OpenRepository(program)

	if s.CacheDir != "" {
		program.Cache = filepath.Join(s.CacheDir, fingerprint)
	}

	lock, _ := s.repositoryLocks.LoadOrStore(fingerprint, &repositoryLock{exclusive: task.NewLock(), attachments: knownAttachments{storing: task.NewLock()}})

	return allowedRepository{
		Repository:  s.OpenRepository(program),
		uncached:    uncached,
		fingerprint: fingerprint,
		lock:        lock.(*repositoryLock),
	}, nil
}

// createRepository creates a missing repository. In a cluster, it first takes a lease, so that only one node creates
// the repository. All replicas of a new Service would otherwise try to create it at the same time.
func (s *store) createRepository(ctx context.Context, repository allowedRepository) error {
	return repository.lock.exclusive.With(ctx, func() error {
		if s.WithLease == nil {
			return repository.Create(ctx)
		}

		return s.WithLease(ctx, repository.fingerprint, repository.Create)
	})
}

// removeUnusedCaches deletes restic's caches for the repositories that are no longer used. It keeps a cache if the
// repository holds the last backup of a volume, or if this agent has opened the repository.
func (s *store) removeUnusedCaches(ctx context.Context) {
	used := map[string]bool{}
	for _, l := range s.metadata.Known() {
		used[l.History.Repository] = true
	}

	entries, _ := os.ReadDir(s.CacheDir) // the directory may not exist

	for _, entry := range entries {
		if _, isOpen := s.repositoryLocks.Load(entry.Name()); !isOpen && !used[entry.Name()] {
			_ = filework.RemoveAll(ctx, filepath.Join(s.CacheDir, entry.Name())) // the next agent tries again
		}
	}
}

// errUploading means that expired backups cannot be deleted now, because a backup or a restore is
// using the repository.
var errUploading = errors.New("another backup is using the repository")

// A repositoryLock coordinates this agent's use of one repository. Backups run side by side, so that a large backup
// does not delay the others. The retention, which removes expired backups, runs alone, because restic needs an
// exclusive lock for it.
type repositoryLock struct {
	exclusive task.Lock
	uploads   atomic.Int32
	pruned    time.Time                       // guarded by exclusive
	listed    atomic.Pointer[[]restic.Backup] // the result of the last listing; see Backups.lookUp

	attachments knownAttachments
}

// beginUpload waits for a running removal of expired backups to finish, and prevents the next removal until the
// returned function is called. Restores call it too.
func (l *repositoryLock) beginUpload(ctx context.Context) (end func(), err error) {
	err = l.exclusive.With(ctx, func() error {
		l.uploads.Add(1)
		return nil
	})

	return func() { l.uploads.Add(-1) }, err
}

// sharing calls the given function between beginUpload and its end.
func (l *repositoryLock) sharing(ctx context.Context, work func() error) error {
	end, err := l.beginUpload(ctx)
	if err != nil {
		return err
	}
	defer end()

	return work()
}

// alone calls the given function with exclusive use of the repository. If a backup or a restore is running, alone
// returns errUploading instead of waiting.
func (l *repositoryLock) alone(ctx context.Context, work func() error) error {
	return l.exclusive.With(ctx, func() error {
		if l.uploads.Load() > 0 {
			return errUploading
		}

		return work()
	})
}
