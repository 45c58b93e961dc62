package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/bundle"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/volume/backup"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
)

// A verification is one test of the latest backups of a group of volumes. Like a new host, it uses no cache.
//
//   - A library is tested with restic check, which reads another part of the repository each time.
//   - The project is read back, as a recovery would read it.
//   - The other volumes are restored for a [Drill]. Where none can run, their backups are only read.
//
// What it cannot test is no failure, and goes into a note.
type verification struct {
	store       *store
	requested   backupPlan
	plans       []backupPlan // of the whole group
	timeout     time.Duration
	isScheduled bool

	subjects []*subject
	suspect  *subject // the one whose repository has failed
	proof    backup.Proof
	notes    []string
}

// A subject is a volume with the backup that is tested.
type subject struct {
	backupPlan

	source     backupSource // lists the backups of all volumes
	latest     restic.Backup
	isRestored bool
}

func (s *subject) isLibrary() bool { return s.source.isLibrary(s.latest) }

// errFailedCheck is wrapped by the error for a repository with a library, in which restic check has found an error.
var errFailedCheck = errors.New("has failed restic check")

// explain adds the backup to an error in reading it.
func (v *verification) explain(s *subject, err error) error {
	if err == nil {
		return nil
	}

	v.suspect = s

	return fmt.Errorf("backup %s of volume %s cannot be restored: %w", s.latest.ShortID(), s.Volume, err)
}

func (v *verification) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(v.notes, text) {
		v.notes = append(v.notes, text)
	}
}

func (v *verification) skips(plan backupPlan) bool {
	return v.isScheduled && plan.VerifyEvery == apijail.VerifyNever
}

func (v *verification) run(ctx context.Context) error {
	sources := map[string]backupSource{} // by fingerprint

	for _, plan := range v.plans {
		if v.skips(plan) {
			v.note("volume %s has verifyEvery: never", plan.Volume)
			continue
		}

		repository, err := v.store.repository(plan.secret())
		if err != nil {
			return err
		}

		source, isListed := sources[repository.fingerprint]
		if !isListed {
			// No backup may expire while it is being tested.
			end, err := repository.lock.beginUpload(ctx)
			if err != nil {
				return err
			}
			defer end()

			source = backupSource{store: v.store, repository: repository}
			source.repository.Repository = repository.uncached

			source.backups, err = source.repository.List(ctx, jailapi.AllVolumes)
			if err != nil {
				return err
			}

			sources[repository.fingerprint] = source
		}

		if err := v.addSubject(plan, source); err != nil {
			return err
		}
	}

	for _, step := range []func(context.Context) error{v.checkLibraries, v.checkProject, v.rehearse, v.readRemaining} {
		if err := step(ctx); err != nil {
			return v.diagnose(ctx, err)
		}
	}

	return nil
}

func (v *verification) addSubject(plan backupPlan, source backupSource) (err error) {
	plan.meta, err = v.store.metadata.Get(plan.Volume)
	if err != nil {
		return err
	}

	source.declared = plan.DeclaredBackup
	own := plan.meta.History.Own(plan.meta.ID, source.backups)

	switch {
	case len(own) > 0:
		v.subjects = append(v.subjects, &subject{backupPlan: plan, source: source, latest: own[len(own)-1]})
	case plan.Volume == v.requested.Volume, plan.meta.History.Repository == source.repository.fingerprint:
		return driver.ErrNotFound.Withf("volume %s has no backup yet: run keel volume backup %[1]s", plan.Volume)
	default:
		v.note("volume %s has no backup yet", plan.Volume)
	}

	return nil
}

// checkLibraries checks each repository that has a library.
func (v *verification) checkLibraries(ctx context.Context) error {
	isChecked := map[string]bool{}

	for _, s := range v.subjects {
		if !s.isLibrary() || isChecked[s.source.repository.fingerprint] {
			continue
		}

		isChecked[s.source.repository.fingerprint] = true
		part, parts := s.partToRead()

		if err := s.source.repository.Check(ctx, part, parts); err != nil {
			v.suspect = s

			return fmt.Errorf("the repository of library %s %w: %w", s.Volume, errFailedCheck, err)
		}

		if parts > 1 {
			v.note("1/%d of the data in the repository of library %s was read", parts, s.Volume)
		}
	}

	return nil
}

// partToRead chooses the part of a repository that restic check reads. A weekly verification reads all parts within a
// year. The part only advances with a success, so a damaged one keeps being reported.
//
// A part has about 5 GiB, or more if the repository would otherwise have over 52 parts.
func (s *subject) partToRead() (part, parts int) {
	const (
		partSize = 5 << 30
		maxParts = 52
	)

	sizes := map[string]int64{s.meta.ID: s.meta.History.Bytes}
	for _, b := range s.source.backups {
		sizes[b.Series] = max(sizes[b.Series], b.Data)
	}

	var size int64
	for _, one := range sizes {
		size += one
	}

	parts = int(min(max(size, 0)/partSize+1, maxParts))

	return s.meta.History.Proof.Count%parts + 1, parts
}

// checkProject reads the attachments of the newest backup that has any.
func (v *verification) checkProject(ctx context.Context) error {
	var newest *subject

	for _, s := range v.subjects {
		if s.latest.Attachments != "" && (newest == nil || s.latest.Created.After(newest.latest.Created)) {
			newest = s
		}
	}

	if newest == nil {
		if v.requested.jail.Application != "" {
			v.note("the project is not in the backup: run keel compose up, with x-keel.projectBackup if there are several repositories")
		}

		return nil
	}

	repository := newest.source.repository

	listed, err := repository.Attachments(ctx)
	if err != nil {
		return err
	}

	for key := range strings.FieldsSeq(newest.latest.Attachments) {
		err := errors.New("it is missing")

		if attachment, exists := restic.FindAttachment(listed, key); exists {
			err = repository.ReadAttachment(ctx, attachment, func(content io.Reader) error { return v.readAttachment(key, content) })
		}

		if err != nil {
			repository.lock.attachments.damaged.Store(key, true)
			v.suspect = newest

			return fmt.Errorf("%s, which belongs to backup %s, cannot be restored: %w", key, newest.latest.ShortID(), err)
		}
	}

	return nil
}

func (v *verification) readAttachment(key string, content io.Reader) error {
	if !bundle.IsKey(key) {
		_, err := io.Copy(io.Discard, content)
		return err
	}

	project, err := bundle.Decode(key, content)
	if err == nil && len(project.LeftOut) > 0 {
		v.note("not in the backup: %s", strings.Join(project.LeftOut, ", "))
	}

	return err
}

// readRemaining reads the backups that no drill has restored.
func (v *verification) readRemaining(ctx context.Context) error {
	for _, s := range v.subjects {
		if s.isRestored || s.isLibrary() {
			continue
		}

		if err := s.source.repository.ReadAll(ctx, s.latest); err != nil {
			return v.explain(s, err)
		}
	}

	return nil
}

func (v *verification) noteText() string {
	const maxLength = 1000

	return document.Printable(document.Cut(strings.Join(v.notes, "; "), maxLength))
}

func (v *verification) describe() (used []jailapi.Backup) {
	for _, s := range v.subjects {
		described := backup.Describe(s.latest, s.meta.ID)
		described.VerifyNote = v.noteText()

		used = append(used, described)
	}

	return used
}

// save records a success in the metadata of the volumes.
func (v *verification) save(ctx context.Context, took time.Duration) (err error) {
	proof := v.proof
	proof.Seconds = int(max(took, time.Second).Seconds())
	proof.Note = v.noteText()

	now := v.store.Now().UTC()

	for _, s := range v.subjects {
		_, saveErr := v.store.metadata.Update(ctx, s.Volume, func(l *metadata.Volume) {
			proof.Count = l.History.Proof.Count + 1

			l.History.Trusted = []string{s.latest.ShortID()}
			l.History.Verified = now
			l.History.Proof = proof
			l.History.Damage = backup.Damage{}
		})

		err = errors.Join(err, saveErr)
	}

	return err
}
