package restic

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// A DamageError means that the repository's index lists data that the storage has lost or changed. restic only stores
// data that the index lacks, so new backups are damaged too, until [Repository.Repair] has run.
type DamageError struct {
	// Packs has the IDs of the pack files with a wrong checksum. It omits those that are missing.
	Packs []string

	Cause error
}

func (e *DamageError) Error() string { return e.Cause.Error() }

func (e *DamageError) Unwrap() error { return e.Cause }

// These patterns match messages of restic 0.14 to 0.19.
var (
	wrongIndex  = regexp.MustCompile(`pack [0-9a-f]+: (does not exist|unexpected file size)|LoadIndex returned errors`)
	missingBlob = regexp.MustCompile(`not found in (the )?(index|repository)|blob .* not found`)
	fullID      = regexp.MustCompile(`\b[0-9a-f]{64}\b`)
)

// Check tests the structure of the whole repository, and reads one of several parts of its data. The parts are counted
// from 1. It returns a *DamageError if the repository needs a repair.
func (r Repository) Check(ctx context.Context, part, parts int) error {
	// The lock of restic check would make all backups fail meanwhile. Without it, another host that removes backups
	// can cause an error, which a second run does not repeat.
	args := []string{"check", "--no-lock", "--quiet", fmt.Sprintf("--read-data-subset=%d/%d", part, parts)}

	err := r.stream(ctx, workDir{isPatient: true}, io.Discard, args...)

	f, hasFailed := errors.AsType[*failure](err)
	if !hasFailed {
		return err
	}

	if err := r.stream(ctx, workDir{}, io.Discard, args...); !errors.Is(err, ErrFailed) {
		return err
	}

	packs, packsErr := r.corruptPacks(ctx, fullID.FindAllString(f.stderr, -1))
	if len(packs) > 0 || wrongIndex.MatchString(f.stderr) {
		return errors.Join(&DamageError{Packs: packs, Cause: err}, packsErr)
	}

	return r.explainLoss(ctx, err)
}

// corruptPacks returns those of the IDs that name a pack file whose content has another checksum. A file that cannot be
// downloaded may be intact, so that is an error.
func (r Repository) corruptPacks(ctx context.Context, ids []string) (corrupt []string, err error) {
	if len(ids) == 0 {
		return nil, nil
	}

	listed, err := r.run(ctx, workDir{}, "list", "packs", "--no-lock")
	if err != nil {
		return nil, err
	}

	isWanted := map[string]bool{}
	for _, id := range ids {
		isWanted[id] = true
	}

	for id := range strings.FieldsSeq(string(listed)) {
		if !isWanted[id] {
			continue
		}

		content := sha256.New()
		if err := r.stream(ctx, workDir{}, content, "cat", "pack", "--no-lock", id); err != nil {
			return corrupt, err
		}

		if fmt.Sprintf("%x", content.Sum(nil)) != id {
			corrupt = append(corrupt, id)
		}
	}

	return corrupt, nil
}

// explainLoss names the backups that lack data, if that is the cause of an error. They fail each check and each prune
// for as long as they exist. Only their owner may remove them, because their other files can still be restored.
func (r Repository) explainLoss(ctx context.Context, cause error) error {
	if !isAboutMissingData(cause) {
		return cause
	}

	listed, _ := r.run(ctx, workDir{}, "list", "snapshots", "--no-lock") // the cause remains the answer

	var incomplete []string

	for id := range strings.FieldsSeq(string(listed)) {
		if isID(id) && r.lacksData(ctx, id) {
			incomplete = append(incomplete, Backup{ID: id}.ShortID())
		}
	}

	if len(incomplete) == 0 {
		return cause
	}

	slices.Sort(incomplete)

	return &failure{message: "some backups have lost data: make a new backup, and once you need no file of the " +
		"damaged ones, run restic forget " + strings.Join(incomplete, " ")}
}

// lacksData reports whether a backup is known to refer to data that the index lacks. It reads no file content.
func (r Repository) lacksData(ctx context.Context, id string) bool {
	return isAboutMissingData(r.stream(ctx, workDir{}, io.Discard, "stats", "--no-lock", "--mode", "raw-data", id))
}

func isAboutMissingData(err error) bool {
	f, hasFailed := errors.AsType[*failure](err)

	return hasFailed && missingBlob.MatchString(f.stderr)
}

// ReadAll reads and authenticates all data of a backup, and needs no disk space.
func (r Repository) ReadAll(ctx context.Context, b Backup) error {
	return r.stream(ctx, workDir{}, io.Discard, "dump", "--no-lock", b.ID, "/")
}
