package restic

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"

	"github.com/tlspu/keel/backends/jail/storage/filework"
)

// damagedDir is the directory in a local repository for the corrupt pack files that restic could not salvage.
const damagedDir = "damaged"

// Repair removes lost and corrupt data from the repository's index, so that the next backup stores it again. That also
// heals the earlier backups with the same data. Repair removes no backup, and no data that can still be read. It takes
// the packs of a [DamageError], and ignores those that are no longer corrupt. It needs restic's exclusive lock.
func (r Repository) Repair(ctx context.Context, packs []string) error {
	corrupt, err := r.corruptPacks(ctx, packs)
	if err != nil {
		return err
	}

	switch {
	case len(corrupt) == 0:
	case r.isAtLeast(ctx, repairsPacksSince):
		err = r.salvage(ctx, corrupt)
	case r.Config.LocalPath() != "":
		err = r.setAside(corrupt)
	default:
		err = &failure{message: fmt.Sprintf("this version cannot repair a corrupt pack file: install restic 0.%d or later, "+
			"or move the file %s out of the repository's directory data", repairsPacksSince, corrupt[0])}
	}

	// Since restic 0.16, this is an alias of repair index.
	_, indexErr := r.run(ctx, workDir{}, "rebuild-index", "--quiet")

	return errors.Join(err, indexErr)
}

// salvage copies the intact data of corrupt pack files to new ones, and deletes the corrupt files.
func (r Repository) salvage(ctx context.Context, packs []string) error {
	// restic first saves each file in its working directory. A file has up to 128 MiB, and usually 16.
	const batchSize = 8

	for batch := range slices.Chunk(packs, batchSize) {
		scratch, err := os.MkdirTemp("", "keel-repair-") //nolint:forbidigo // only restic writes there
		if err != nil {
			return err
		}

		_, err = r.run(ctx, workDir{path: scratch, isScratch: true}, append([]string{"repair", "packs"}, batch...)...)

		if err := errors.Join(err, filework.RemoveAll(context.WithoutCancel(ctx), scratch)); err != nil {
			return err
		}
	}

	return nil
}

// setAside moves pack files of a local repository to damagedDir, from where a later restic can still salvage them.
//
// Earlier backups lack the intact data of such a file too, until an operator moves it back, and runs repair index and
// repair packs with restic 0.17 or later.
func (r Repository) setAside(packs []string) error {
	root, err := os.OpenRoot(r.Config.LocalPath())
	if err != nil {
		return &failure{message: r.Config.redact(err.Error())}
	}
	defer root.Close() //nolint:errcheck // only a handle

	if err := root.Mkdir(damagedDir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	for _, id := range packs {
		if err := root.Rename(path.Join("data", id[:2], id), path.Join(damagedDir, id)); err != nil {
			return err
		}
	}

	return nil
}
