package image

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

var errNotSaved = errors.New("the archive is not a saved image, such as podman save or docker save creates: " +
	"if it is a root file system, import it under a name such as base/app")

// A savedImage is an unpacked archive from docker save or podman save. It is either an OCI image layout, or in Docker's
// older format with a manifest.json. Symlinks are followed, because Docker before version 25 uses them for a layer that
// occurs twice, but they cannot lead out of the archive.
type savedImage struct {
	root  *os.Root
	files map[v1.Hash]string // file names by digest, for Docker's format, which does not name blobs by digest
}

// withSavedImage calls the given function with the archive that was unpacked to dir.
func withSavedImage(dir string, use func(savedImage) error) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // read-only

	return use(savedImage{root: root, files: map[v1.Hash]string{}})
}

func (s savedImage) openFile(name string) (*os.File, error) {
	if !filepath.IsLocal(name) {
		return nil, fmt.Errorf("the image names %.100q, which is outside the archive", name)
	}

	// Opening a FIFO would wait forever.
	if info, err := s.root.Stat(name); err != nil || !info.Mode().IsRegular() {
		return nil, fmt.Errorf("the archive has no regular file %.100q: save the image again", name)
	}

	return s.root.Open(name)
}

// openBlob opens the file with the given digest, such as a layer or a manifest, in an unpacked
// "docker save" archive.
func (s savedImage) openBlob(blob v1.Descriptor) (io.ReadCloser, error) {
	if name, isKnown := s.files[blob.Digest]; isKnown {
		return s.openFile(name)
	}

	return s.openFile("blobs/" + blob.Digest.Algorithm + "/" + blob.Digest.Hex)
}

func (s savedImage) readFile(name string) ([]byte, error) {
	file, err := s.openFile(name)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // read-only

	text, err := io.ReadAll(io.LimitReader(file, maxDocument+1))
	if len(text) > maxDocument {
		return nil, fmt.Errorf("%s in the archive is larger than %d MiB", name, maxDocument>>20)
	}

	return text, err
}

func (s savedImage) isLayout() bool {
	_, err := s.root.Lstat("oci-layout")

	return err == nil
}

// dockerImages returns the images that manifest.json lists. It returns nil if that file is missing or not in Docker's
// format, because a root file system may contain an unrelated manifest.json.
func (s savedImage) dockerImages() (images tarball.Manifest) {
	text, err := s.readFile("manifest.json")
	if err != nil || json.Unmarshal(text, &images) != nil || len(images) == 0 || images[0].Config == "" {
		return nil
	}

	return images
}

// top returns the archive's top-level index or manifest, which refers to all other blobs.
func (s savedImage) top(ctx context.Context) (v1.Descriptor, error) {
	if !s.isLayout() {
		return s.dockerManifest(ctx)
	}

	text, err := s.readFile("index.json")
	if err != nil {
		return v1.Descriptor{}, err
	}

	return inlineBlob(types.OCIImageIndex, text)
}

// dockerManifest builds an image manifest for an archive in Docker's older format, which contains none.
func (s savedImage) dockerManifest(ctx context.Context) (top v1.Descriptor, err error) {
	images := s.dockerImages()

	switch {
	case len(images) == 0:
		return top, errNotSaved
	case len(images) > 1:
		return top, fmt.Errorf("the archive has %d images: export exactly one", len(images))
	}

	if err := checkLayerCount(len(images[0].Layers)); err != nil {
		return top, err
	}

	manifest := v1.Manifest{SchemaVersion: 2, MediaType: types.DockerManifestSchema2}

	manifest.Config, err = s.addBlob(ctx, images[0].Config, types.DockerConfigJSON)
	if err != nil {
		return top, err
	}

	for _, name := range images[0].Layers {
		layer, err := s.addBlob(ctx, name, types.DockerUncompressedLayer)
		if err != nil {
			return top, err
		}

		manifest.Layers = append(manifest.Layers, layer)
	}

	text, err := json.Marshal(manifest)
	if err != nil {
		return top, err
	}

	return inlineBlob(manifest.MediaType, text)
}

// addBlob computes the digest of a file in the archive, and registers the file so that openBlob finds it by that
// digest.
func (s savedImage) addBlob(ctx context.Context, name string, mediaType types.MediaType) (v1.Descriptor, error) {
	file, err := s.openFile(name)
	if err != nil {
		return v1.Descriptor{}, err
	}
	defer file.Close() //nolint:errcheck // read-only

	untilCancelled := writerFunc(func(p []byte) (int, error) { return len(p), ctx.Err() })

	digest, size, err := v1.SHA256(io.TeeReader(file, untilCancelled))
	s.files[digest] = name

	return v1.Descriptor{MediaType: mediaType, Digest: digest, Size: size}, err
}

func inlineBlob(mediaType types.MediaType, text []byte) (v1.Descriptor, error) {
	digest, size, err := v1.SHA256(bytes.NewReader(text))

	return v1.Descriptor{MediaType: mediaType, Digest: digest, Size: size, Data: text}, err
}
