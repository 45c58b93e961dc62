package volume

import (
	"context"
	"errors"
	"sync/atomic"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/restic"
)

// A Repository stores backups. See [restic.Repository] for its methods.
type Repository interface {
	Create(ctx context.Context) error
	Store(ctx context.Context, dir string, b restic.Backup) (id string, size int64, err error)
	List(ctx context.Context, volume string) ([]restic.Backup, error)
	Restore(ctx context.Context, b restic.Backup, dir string, budget int64) error
	Forget(ctx context.Context, series string, keep apijail.Retention) error
}

// Restic returns the Repository that runs the restic program.
func Restic(config restic.Config) Repository { return restic.Repository{Config: config} }

// An allowedRepository has passed the agent's allow-list.
type allowedRepository struct {
	Repository

	fingerprint string // see restic.Config.Fingerprint
}

// repository checks the permission again, because the operator may have withdrawn it.
func (o *Options) repository(secret BackupSecret) (allowedRepository, error) {
	config, err := o.Allowed.CheckBackup(secret.Name, secret.Values)
	if err != nil {
		return allowedRepository{}, err
	}

	return allowedRepository{Repository: o.OpenRepository(config), fingerprint: config.Fingerprint()}, nil
}

// errUploading postpones a retention.
var errUploading = errors.New("another backup is using the repository")

// A repositoryTurns lets the backups to one repository run side by side, so that a large one delays no other. restic's
// retention needs the repository for itself.
type repositoryTurns struct {
	exclusive task.Lock
	uploads   atomic.Int32
}

// beginUpload waits for a retention that is running.
func (t *repositoryTurns) beginUpload(ctx context.Context) (end func(), err error) {
	err = t.exclusive.With(ctx, func() error {
		t.uploads.Add(1)
		return nil
	})

	return func() { t.uploads.Add(-1) }, err
}

// alone returns errUploading rather than wait for a backup.
func (t *repositoryTurns) alone(ctx context.Context, work func() error) error {
	return t.exclusive.With(ctx, func() error {
		if t.uploads.Load() > 0 {
			return errUploading
		}

		return work()
	})
}
