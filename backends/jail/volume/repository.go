package volume

import (
	"context"
	"io"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/restic"
)

// A Repository stores backups. See [restic.Repository] for its methods.
type Repository interface {
	Create(ctx context.Context) error
	Store(ctx context.Context, dir string, b restic.Backup) (id string, size int64, err error)
	List(ctx context.Context, volume string) ([]restic.Backup, error)
	Read(ctx context.Context, id string, extract func(io.Reader) error) error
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
