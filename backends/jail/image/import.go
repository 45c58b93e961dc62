package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/layout"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// Import unpacks an archive: a root file system for a name below base/, and an OCI image
// layout or a Docker archive for any other name. It may be compressed with gzip, bzip2, xz or zstd.
func (s *Store) Import(ctx context.Context, ref string, r io.Reader) error {
	unpack := s.importLayout
	if apijail.IsBaseImage(ref) {
		unpack = s.importRoot
	}

	if err := unpack(ctx, ref, r); err != nil {
		return fmt.Errorf("import image %s: %w", ref, err)
	}

	return nil
}

func (s *Store) importRoot(ctx context.Context, ref string, r io.Reader) error {
	exists, err := s.exists(ctx, ref)
	if err != nil {
		return err
	}
	if exists {
		return fmt.Errorf("%w: choose another name, or remove it with keel image rm", driver.ErrExists)
	}

	space, err := s.newBudget(ctx, 0)
	if err != nil {
		return err
	}

	return s.o.Driver.Datasets.Create(ctx, s.dataset(ref), 0, func(dir string) error {
		u := unpacker{dir: dir, budget: space}
		if err := u.archive(r); err != nil {
			return err
		}

		if _, err := readDockerManifest(dir); err == nil || isLayout(dir) {
			return errors.New("the archive is a saved image: import it under a reference such as localhost/app:1")
		}

		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		if len(entries) == 0 {
			return errors.New("the archive is empty")
		}

		return nil
	})
}

func isLayout(dir string) bool {
	_, err := os.Lstat(dir + "/oci-layout")

	return err == nil
}

func (s *Store) importLayout(ctx context.Context, ref string, r io.Reader) error {
	if strings.Contains(ref, "@") {
		return errors.New("an import cannot claim a digest: use a tag")
	}

	dir, err := os.MkdirTemp(s.o.Dir+"/tmp", "")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // Open removes what is left

	space, err := s.newBudget(ctx, 0)
	if err != nil {
		return err
	}

	spool := unpacker{dir: dir, budget: space, plainOnly: true}
	if err := spool.archive(r); err != nil {
		return err
	}

	if !isLayout(dir) {
		err = convertDockerArchive(dir)
	}

	if errors.Is(err, errNoDockerArchive) {
		return errors.New("the archive is not a saved image, as from podman save or docker save: " +
			"if it is a root file system, import it under a name such as base/app")
	}

	if err != nil {
		return err
	}

	index, err := layout.ImageIndexFromPath(dir)
	if err != nil {
		return err
	}

	content, err := s.selectImage(index, 2)
	if err != nil {
		return err
	}

	img, err := s.describe(content)
	if err != nil {
		return err
	}

	e := extraction{store: s, image: img, content: content, progress: func(int, int64) {}}

	return s.add(ctx, ref, img, e.run)
}

// selectImage returns the only image for this platform, through at most depth nested indexes.
func (s *Store) selectImage(index v1.ImageIndex, depth int) (v1.Image, error) {
	manifest, err := index.IndexManifest()
	if err != nil {
		return nil, err
	}

	found := slices.DeleteFunc(manifest.Manifests, func(d v1.Descriptor) bool {
		return d.Platform != nil && !d.Platform.Satisfies(s.platform())
	})

	found, err = s.closestRelease(found)
	if err != nil {
		return nil, err
	}

	found = slices.CompactFunc(lowestVariant(found), func(a, b v1.Descriptor) bool { return a.Digest == b.Digest })
	if len(found) != 1 {
		return nil, fmt.Errorf("the archive has %d images for %s: export exactly one", len(found), s.platform())
	}
	if !found[0].MediaType.IsIndex() || depth == 0 {
		return index.Image(found[0].Digest)
	}

	index, err = index.ImageIndex(found[0].Digest)
	if err != nil {
		return nil, err
	}

	return s.selectImage(index, depth-1)
}
