package main

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// release has the metadata of an archive.
type release struct {
	name    string // docker.io/library/keel
	version string // also the tag
	commit  string
	created time.Time
}

// check returns an error for metadata that image loaders refuse.
func (r release) check() error {
	if !regexp.MustCompile(`^[a-z0-9]+([.:-][a-z0-9]+)*(/[a-z0-9]+([._-][a-z0-9]+)*)+$`).MatchString(r.name) {
		return fmt.Errorf("name %q: want a registry and a name in lower case, as in docker.io/library/keel", r.name)
	}

	if !regexp.MustCompile(`^\w[\w.-]{0,127}$`).MatchString(r.version) {
		return fmt.Errorf("version %q: it is the image's tag, which has at most 128 letters, digits, and . _ -",
			r.version)
	}

	if r.commit == "" {
		return fmt.Errorf("commit: it is empty")
	}

	return nil
}

// annotations returns the annotations. They are also set as labels, which more programs show.
func (r release) annotations() map[string]string {
	return map[string]string{
		oci.AnnotationTitle:    "keel",
		oci.AnnotationSource:   "https://github.com/tlspu/keel",
		oci.AnnotationVersion:  r.version,
		oci.AnnotationRevision: r.commit,
		oci.AnnotationCreated:  r.created.Format(time.RFC3339),
	}
}

// newImage returns an image with one layer: Keel and the mount points that pods use.
func newImage(r release, arch string, keel []byte) (v1.Image, error) {
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)

	err := errors.Join(
		r.addFile(w, "host/", 0o755, nil),
		r.addFile(w, "tmp/", 0o1777, nil),
		r.addFile(w, "usr/", 0o755, nil),
		r.addFile(w, "usr/bin/", 0o755, nil),
		r.addFile(w, "usr/bin/keel", 0o755, keel),
		w.Close(),
	)
	if err != nil {
		return nil, err
	}

	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(buf.Bytes())), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
	if err != nil {
		return nil, err
	}

	created := v1.Time{Time: r.created}
	base := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)

	img, err := mutate.ConfigFile(base, &v1.ConfigFile{
		Created:      created,
		OS:           "linux",
		Architecture: arch,
		RootFS:       v1.RootFS{Type: "layers"},
		Config: v1.Config{
			User:       "0:0",
			Env:        []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
			Entrypoint: []string{"/usr/bin/keel"},
			WorkingDir: "/",
			Labels:     r.annotations(),
		},
	})
	if err != nil {
		return nil, err
	}

	return mutate.Append(img, mutate.Addendum{
		Layer:   layer,
		History: v1.History{Created: created, CreatedBy: "make image: keel " + r.version},
	})
}

// addFile writes a reproducible tar entry. A name with a trailing slash is a directory.
func (r release) addFile(w *tar.Writer, path string, mode int64, data []byte) error {
	err := w.WriteHeader(&tar.Header{Name: path, Mode: mode, Size: int64(len(data)), ModTime: r.created})
	if err != nil {
		return err
	}

	_, err = w.Write(data)
	return err
}

// newIndex combines images, keyed by architecture, into a multi-platform image.
func newIndex(r release, images map[string]v1.Image) v1.ImageIndex {
	index := mutate.Annotations(empty.Index, r.annotations()).(v1.ImageIndex)
	for _, arch := range slices.Sorted(maps.Keys(images)) {
		index = mutate.AppendManifests(index, mutate.IndexAddendum{
			Add:        images[arch],
			Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: arch}},
		})
	}

	return index
}

// push uploads the images with the credentials of docker login, and prints the reference.
func push(out io.Writer, r release, images map[string]v1.Image) error {
	tag, err := name.NewTag(r.name, name.WithDefaultTag(r.version))
	if err != nil {
		return err
	}

	err = remote.WriteIndex(tag, newIndex(r, images), remote.WithAuthFromKeychain(authn.DefaultKeychain))
	if err != nil {
		return fmt.Errorf("push %s: %w", tag.Name(), err)
	}

	_, err = fmt.Fprintln(out, tag.Name())
	return err
}

// archive writes the images as a tarball of an OCI image layout.
func archive(out io.Writer, r release, images map[string]v1.Image) error {
	dir, err := os.MkdirTemp("", "keel-image")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	p, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}

	names := map[string]string{oci.AnnotationRefName: r.version, "io.containerd.image.name": r.name + ":" + r.version}
	if err := p.AppendIndex(newIndex(r, images), layout.WithAnnotations(names)); err != nil {
		return err
	}

	docker, err := dockerManifest(r, images)
	if err != nil {
		return err
	}

	w := tar.NewWriter(out)
	files := os.DirFS(dir)

	err = fs.WalkDir(files, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}

		data, err := fs.ReadFile(files, path)
		return errors.Join(err, r.addFile(w, path, 0o644, data))
	})

	return errors.Join(err, r.addFile(w, "manifest.json", 0o644, docker), w.Close())
}

// dockerManifest returns the manifest.json that Docker's classic image store reads. That
// store has no multi-platform images, so each architecture gets its own tag.
func dockerManifest(r release, images map[string]v1.Image) ([]byte, error) {
	var list tarball.Manifest
	for _, arch := range slices.Sorted(maps.Keys(images)) {
		m, err := images[arch].Manifest()
		if err != nil {
			return nil, err
		}

		list = append(list, tarball.Descriptor{
			Config:   "blobs/sha256/" + m.Config.Digest.Hex,
			Layers:   []string{"blobs/sha256/" + m.Layers[0].Digest.Hex},
			RepoTags: []string{r.name + ":" + r.version + "-" + arch},
		})
	}

	return json.Marshal(list)
}
