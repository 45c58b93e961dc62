package freebsd

import (
	"context"
	"crypto/rand"
	"os"
	"path"
	"strings"

	"github.com/tlspu/keel/backends/jail/storage/filework"
)

// staging makes datasets that appear under their names only once they are filled. Each is a sibling of its target,
// because ZFS decides on encryption when it creates a dataset.
type staging struct{ *system }

// stagedPrefix begins the name of such a dataset. No document can use it.
const stagedPrefix = "_staged-"

func isStaged(dataset string) bool { return strings.HasPrefix(path.Base(dataset), stagedPrefix) }

func stagedNameFor(target string) string { return path.Dir(target) + "/" + stagedPrefix + rand.Text() }

// build calls create with a temporary name, and gives the dataset its real one once fill has succeeded.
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

// createCopy implements driver.Driver.CreateCopy.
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

	// Outside a dataset, only a clone can share its key.
	clone := func(staged string) error { return datasets(s).clone(ctx, original+copySnapshot, staged, 0) }

	return s.build(ctx, name, clone, func(dir string) error {
		if err := filework.Rewind(ctx, dir, empty); err != nil {
			return err
		}

		return fill(dir)
	})
}

// discard leaves the dataset to collect if the operator's job holds or sends one of its snapshots.
func (s staging) discard(ctx context.Context, staged string) { _ = datasets(s).destroy(ctx, staged) }

// collect discards the temporary datasets in a listing that nobody is filling.
func (s staging) collect(ctx context.Context, all map[string]properties) {
	for dataset := range all {
		if _, inUse := s.filling.Load(dataset); isStaged(dataset) && !inUse {
			s.discard(ctx, dataset)
		}
	}
}
