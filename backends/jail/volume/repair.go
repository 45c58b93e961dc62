package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/volume/backup"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/wait"
)

// errDamaged is wrapped by the error of a verification that has found damage in a repository.
//
// The verification only records the damage, and the next backup repairs it. Until then, the operator can still put a
// lost file back. The damage starts no backup, because that would make the retention remove an older, intact one.
var errDamaged = errors.New("the repository is damaged")

// diagnose finds out whether damage in a repository has caused a verification to fail, and records it if so. It returns
// the error to report.
func (v *verification) diagnose(ctx context.Context, cause error) error {
	s := v.suspect
	if s == nil || !errors.Is(cause, restic.ErrFailed) {
		return cause
	}

	damage, isDamaged := errors.AsType[*restic.DamageError](cause)
	isKnown := v.isScheduled && s.meta.History.Damage.Repository == s.source.repository.fingerprint

	// A failed restore does not say which files are damaged. The check of a library has already looked for them.
	if !isDamaged && !isKnown && !errors.Is(cause, errFailedCheck) {
		damage, isDamaged = errors.AsType[*restic.DamageError](s.source.repository.Check(ctx, 1, 1))
	}

	if !isDamaged && !isKnown {
		return cause
	}

	cause = fmt.Errorf("%w, so run keel volume backup %s, which repairs it first: %w", errDamaged, s.Volume, cause)
	if !isDamaged {
		return cause
	}

	return errors.Join(cause, v.store.updateHistory(ctx, s.backupPlan, func(h *backup.History) {
		h.Damage = backup.Damage{Repository: s.source.repository.fingerprint, Packs: damage.Packs}
		h.Verified = time.Time{} // keeps a verification due, also for a restarted agent
	}))
}

// repair repairs the repository of a volume, if the verification of any volume has found it damaged.
func (s *store) repair(ctx context.Context, plan backupPlan) error {
	// A backup should not wait for hours until that of a library has ended. It is repeated if the repair has to wait.
	const patience = time.Minute

	repository, err := s.repository(plan.secret())
	if err != nil || len(s.damageOf(repository)) == 0 {
		return nil // the upload reports the error
	}

	_ = wait.Poll{Interval: 200 * time.Millisecond, Timeout: patience}.Until(ctx, func() (bool, error) {
		err = repository.lock.alone(ctx, func() error { return s.repairAlone(ctx, repository) })
		return !errors.Is(err, errUploading), nil
	})

	if err != nil {
		return fmt.Errorf("the new backup may be damaged, because the repository was not repaired: %w", err)
	}

	return nil
}

// damageOf returns the known damage of a repository, by the volume whose verification has found it.
func (s *store) damageOf(repository allowedRepository) map[string]backup.Damage {
	found := map[string]backup.Damage{}

	for volume, meta := range s.metadata.Known() {
		if meta.History.Damage.Repository == repository.fingerprint {
			found[volume] = meta.History.Damage
		}
	}

	return found
}

func (s *store) repairAlone(ctx context.Context, repository allowedRepository) error {
	found := s.damageOf(repository)
	if len(found) == 0 {
		return nil // another backup was faster
	}

	var packs []string
	for _, damage := range found {
		packs = slices.Concat(packs, damage.Packs)
	}

	if err := repository.uncached.Repair(ctx, packs); err != nil {
		return err
	}

	// Any attachment may have lost data.
	attachments, err := repository.Attachments(ctx)
	if err != nil {
		return err
	}

	for _, attachment := range attachments {
		repository.lock.attachments.damaged.Store(attachment.Key, true)
	}

	for volume := range found {
		_, saveErr := s.metadata.Update(ctx, volume, func(l *metadata.Volume) { l.History.Damage = backup.Damage{} })
		err = errors.Join(err, saveErr)
	}

	return err
}
