package image

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

var errNoDockerArchive = errors.New("not a Docker archive")

// readDockerManifest reads the list of images in an unpacked archive of docker save or podman save. A
// root file system may have a manifest.json of another kind.
func readDockerManifest(dir string) (tarball.Manifest, error) {
	// A symlink or a FIFO is part of a root file system.
	info, err := os.Lstat(dir + "/manifest.json")
	if err != nil || !info.Mode().IsRegular() || info.Size() > maxConfig {
		return nil, errNoDockerArchive
	}

	data, err := os.ReadFile(dir + "/manifest.json")
	if err != nil {
		return nil, err
	}

	var images tarball.Manifest
	if json.Unmarshal(data, &images) != nil || len(images) == 0 || images[0].Config == "" {
		return nil, errNoDockerArchive
	}

	return images, nil
}

// convertDockerArchive adds an OCI image layout to an unpacked Docker archive, without copying a layer. The
// directory has only regular files and directories.
func convertDockerArchive(dir string) error {
	images, err := readDockerManifest(dir)
	if err != nil {
		return err
	}

	if len(images) != 1 {
		return fmt.Errorf("the archive has %d images: export exactly one", len(images))
	}

	converted, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}

	manifest := v1.Manifest{SchemaVersion: 2, MediaType: types.DockerManifestSchema2}

	manifest.Config, err = linkBlob(dir, images[0].Config, types.DockerConfigJSON)
	if err != nil {
		return err
	}

	for _, file := range images[0].Layers {
		layer, err := linkBlob(dir, file, types.DockerUncompressedLayer)
		if err != nil {
			return err
		}

		manifest.Layers = append(manifest.Layers, layer)
	}

	encoded, err := json.Marshal(manifest)
	if err != nil {
		return err
	}

	digest, size, err := v1.SHA256(bytes.NewReader(encoded))
	if err != nil {
		return err
	}

	if err := converted.WriteBlob(digest, io.NopCloser(bytes.NewReader(encoded))); err != nil {
		return err
	}

	return converted.AppendDescriptor(v1.Descriptor{MediaType: manifest.MediaType, Digest: digest, Size: size})
}

// linkBlob gives a file of an archive its name in an OCI image layout.
func linkBlob(dir, name string, mediaType types.MediaType) (v1.Descriptor, error) {
	blob := v1.Descriptor{MediaType: mediaType}
	if !filepath.IsLocal(name) {
		return blob, fmt.Errorf("manifest.json names %q, which is outside the archive", name)
	}

	file, err := os.Open(filepath.Join(dir, name))
	if err != nil {
		return blob, fmt.Errorf("manifest.json names %q, which is no regular file of the archive", name)
	}
	defer file.Close() //nolint:errcheck // read-only

	blob.Digest, blob.Size, err = v1.SHA256(file)
	if err != nil {
		return blob, err
	}

	if err := os.MkdirAll(dir+"/blobs/sha256", 0o700); err != nil {
		return blob, err
	}

	// An image can have the same layer twice.
	if err := os.Link(file.Name(), dir+"/blobs/sha256/"+blob.Digest.Hex); !errors.Is(err, os.ErrExist) {
		return blob, err
	}

	return blob, nil
}
