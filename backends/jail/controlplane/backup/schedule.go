package backup

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	// maxAge is the time after which an unchanged cluster is saved again, which shows that the repository works.
	maxAge = 24 * time.Hour
	// pruneAfter is the number of backups after which the older ones are thinned out. Listing them takes a request each.
	pruneAfter = 30
)

// ErrSuperseded means that the cluster was restored elsewhere, and that its nodes have followed.
var ErrSuperseded = errors.New("this is a former control plane")

// A Source is a leading control plane.
type Source interface {
	// Version also reports whether any node follows it, or it has none.
	Version() (version Version, isFollowed bool)
	// Archive returns a state that is at least as new as its version.
	Archive() (Archive, Version, error)
}

// storage is a Repository, or a fake.
type storage interface {
	ListOrCreate(context.Context) ([]Entry, error)
	Save(ctx context.Context, stateDir string, archive Archive, version Version) (string, error)
	Read(ctx context.Context, id string) (Archive, error)
	Prune(ctx context.Context, cluster string) error
}

// A Schedule backs up a control plane during one term. It does so soon after each change, because a node that has
// seen more than the backup has is held after a restore.
type Schedule struct {
	Repository storage
	Source     Source
	StateDir   string
	Now        func() time.Time

	hasPruned bool
	unpruned  int

	mu     sync.Mutex
	status Status
}

// A Status describes the last backup of a Schedule that could be read back, and the last attempt.
type Status struct {
	Saved   time.Time // zero before the first
	Version Version
	Err     error
}

// Status is safe for concurrent use.
func (s *Schedule) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.status
}

// Check makes a backup if one is due. The error may wrap ErrSuperseded.
func (s *Schedule) Check(ctx context.Context) error {
	status := s.Status()
	status.Err = s.check(ctx, &status)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.status = status

	return status.Err
}

func (s *Schedule) check(ctx context.Context, status *Status) error {
	version, isFollowed := s.Source.Version()

	isCurrent := version == status.Version && s.Now().Sub(status.Saved).Abs() < maxAge
	if isCurrent && status.Err == nil {
		return nil
	}

	entries, err := s.Repository.ListOrCreate(ctx)
	if err != nil {
		return err
	}

	if latest := Latest(entries, version.Cluster); latest.Era > version.Era {
		return fmt.Errorf("%w: the cluster was restored on the host %q: disable this service, and delete %s",
			ErrSuperseded, latest.Host, s.StateDir)
	}

	// The rehearsal of a restore must neither supersede the real control plane, nor hide its backups.
	if !isFollowed {
		return nil
	}

	if !isCurrent {
		if err := s.save(ctx, status); err != nil {
			return err
		}
	}

	return s.pruneIfDue(ctx, version.Cluster)
}

func (s *Schedule) save(ctx context.Context, status *Status) error {
	archive, version, err := s.Source.Archive()
	if err != nil {
		return err
	}

	id, err := s.Repository.Save(ctx, s.StateDir, archive, version)
	if err != nil {
		return err
	}

	if _, err := s.Repository.Read(ctx, id); err != nil {
		return fmt.Errorf("read backup %.8s back: %w", id, err)
	}

	status.Saved = s.Now()
	status.Version = version
	s.unpruned++

	return nil
}

func (s *Schedule) pruneIfDue(ctx context.Context, cluster string) error {
	if s.hasPruned && s.unpruned < pruneAfter {
		return nil
	}

	if err := s.Repository.Prune(ctx, cluster); err != nil {
		return fmt.Errorf("remove old backups: %w", err)
	}

	s.hasPruned = true
	s.unpruned = 0

	return nil
}
