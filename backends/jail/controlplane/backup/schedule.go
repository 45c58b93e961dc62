package backup

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	// maxAge is the time after which even an unchanged cluster is backed up again, to show that the repository works.
	maxAge = 24 * time.Hour
	// pruneAfter is the number of new backups after which the older ones are thinned out. Listing the repository takes
	// one request for each backup, so they must not pile up.
	pruneAfter = 30
)

// ErrSuperseded means that the cluster was restored on another control plane, and that most nodes no longer report to
// this one.
var ErrSuperseded = errors.New("this is a former control plane")

// Support says how many of the cluster's nodes send their heartbeats to this control plane: none, a minority or a
// majority. It distinguishes the real control plane from a copy that was restored only to test the backups.
type Support int

// The levels of Support.
const (
	Undecided Support = iota // the control plane has just become the leader, and nodes have yet to report
	NoNodes
	Minority
	Majority
)

// A Source is the running control plane from which a [Schedule] gets the data to back up.
type Source interface {
	Version() (Version, Support)
	// Archive returns the current records. They are at least as new as the returned Version.
	Archive() (Archive, Version, error)
}

// storage is the part of Repository that a Schedule uses. Tests replace it with a fake.
type storage interface {
	ListOrCreate(context.Context) ([]Entry, error)
	Save(ctx context.Context, stateDir string, archive Archive, version Version) (string, error)
	Read(ctx context.Context, id string) (Archive, error)
	Prune(ctx context.Context, version Version) error
}

// A Schedule backs up the state of the leading control plane soon after each change, so that a
// restore loses as little as possible.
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

// A Status describes the last backup that a Schedule has saved and read back, and the error of its last attempt.
type Status struct {
	Saved   time.Time // zero before the first backup
	Version Version
	Err     error
}

// Status returns the last good backup and the last error. It is safe for concurrent use.
func (s *Schedule) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.status
}

// Check makes a backup if one is due. If the cluster has been restored elsewhere, the error wraps [ErrSuperseded].
func (s *Schedule) Check(ctx context.Context) error {
	status := s.Status()
	status.Err = s.check(ctx, &status)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.status = status

	return status.Err
}

func (s *Schedule) check(ctx context.Context, status *Status) error {
	version, support := s.Source.Version()
	if support == Undecided {
		return status.Err
	}

	isCurrent := version == status.Version && s.Now().Sub(status.Saved).Abs() < maxAge
	if isCurrent && status.Err == nil && support == Majority {
		return nil
	}

	entries, err := s.Repository.ListOrCreate(ctx)
	if err != nil {
		return err
	}

	latest := Latest(entries, version.Cluster)

	hasSuccessor := latest.Era > version.Era
	if hasSuccessor && support != Majority {
		return fmt.Errorf("%w: the cluster was restored on the host %q: disable this control plane's service, "+
			"or restart it if the restore was only a drill", ErrSuperseded, latest.Host)
	}

	// A control plane without nodes may be a restore drill. It saves nothing, because its backups would have a later
	// era, and would hide those of the real control plane.
	if support == NoNodes {
		return nil
	}

	if !isCurrent {
		if err := s.save(ctx, status); err != nil {
			return err
		}
	}

	if hasSuccessor {
		return fmt.Errorf("a restored copy on the host %q uses this repository too: stop that control plane, "+
			"and remove its backups with restic forget; keel cluster backups lists their IDs", latest.Host)
	}

	return s.pruneIfDue(ctx, version)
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
		return fmt.Errorf("read backup %.8s to verify it: %w", id, err)
	}

	status.Saved = s.Now()
	status.Version = version
	s.unpruned++

	return nil
}

func (s *Schedule) pruneIfDue(ctx context.Context, version Version) error {
	if s.hasPruned && s.unpruned < pruneAfter {
		return nil
	}

	if err := s.Repository.Prune(ctx, version); err != nil {
		return fmt.Errorf("remove old backups: %w", err)
	}

	s.hasPruned = true
	s.unpruned = 0

	return nil
}
