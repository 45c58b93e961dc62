package freebsd

import (
	"context"
	"crypto/rand"
	"os"
	"path"
	"strings"

	"github.com/tlspu/keel/backends/jail/storage/filework"
)

// staging creates datasets under a temporary name, and renames them once they are filled. The temporary dataset has the
// same parent as its target, because ZFS fixes the inherited encryption when it creates a dataset.
type staging struct{ *system }

// stagedPrefix begins the temporary name of a dataset that is being filled. No document can use such a name.
const stagedPrefix = "_staged-"

func isStaged(dataset string) bool { return strings.HasPrefix(path.Base(dataset), stagedPrefix) }

func stagedNameFor(target string) string { return path.Dir(target) + "/" + stagedPrefix + rand.Text() }

// build creates and fills a dataset under a temporary name, and then renames it to the target name. The create function
// receives the temporary name, and the fill function receives the dataset's directory. If either fails, build discards
// the dataset.
func (s staging) build(ctx context.Context, target string, create, fill func(string) error) (err error) {
	staged := stagedNameFor(target)

	s.filling.Store(staged, true)
	defer s.filling.Delete(staged)

	defer func() {
		if err != nil {
			s.discard(context.WithoutCancel(ctx), staged)
		}
	}()

	if err := create(staged); err != nil {
		return err
	}

	if err := pool(s).mount(ctx, staged); err != nil {
		return err
	}

	if err := fill(pool(s).dir(staged)); err != nil {
		return err
	}

	// ZFS commits in order, so the new name never reaches the disk before the content.
	return pool(s).rename(ctx, staged, target)
}

// createCopy creates and fills a dataset for a temporary copy of a volume's data. The new dataset is encrypted in the
// same way as the original volume.
func (s staging) createCopy(ctx context.Context, name, original string, fill func(string) error) error {
	has, err := pool(s).getOne(ctx, placement, original)
	if failed(err, noDataset) || (err == nil && has["encryptionroot"] != original) {
		return datasets(s).Create(ctx, name, 0, fill)
	}

	if err != nil {
		return err
	}

	if err := pool(s).checkPlace(original, has); err != nil {
		return err
	}

	empty := s.Dir + "/empty"
	if err := os.MkdirAll(empty, 0o755); err != nil {
		return err
	}

	// The volume has its own encryption key. The only way for a dataset that is not its child to share that key is to
	// be its clone, so clone the volume and then empty the clone.
	clone := func(staged string) error { return datasets(s).clone(ctx, original+copySnapshot, staged, 0) }

	return s.build(ctx, name, clone, func(dir string) error {
		if err := filework.Rewind(ctx, dir, empty); err != nil {
			return err
		}

		return fill(dir)
	})
}

// discard tries to destroy the temporary dataset staged. It ignores a failure, for example during a
// zfs send of the dataset, because collect removes such leftovers later.
func (s staging) discard(ctx context.Context, staged string) { _ = datasets(s).destroy(ctx, staged) }

// collect tries to destroy the leftover temporary datasets among all. It skips those that are still
// being filled.
func (s staging) collect(ctx context.Context, all map[string]properties) {
	for dataset := range all {
		if _, inUse := s.filling.Load(dataset); isStaged(dataset) && !inUse {
			s.discard(ctx, dataset)
		}
	}
}
