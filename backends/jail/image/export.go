package image

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/host"
)

// ExportKey returns a name for what Export writes, without reading the content of files. The img is nil for a base image.
func (s *Store) ExportKey(ctx context.Context, ref string, img *Image) (string, error) {
	if img != nil {
		return "image-" + img.hex(), nil
	}

	// A base image has no digest. Its name may have been used for another one, and operators change its files in place.
	sum := sha256.New()
	_, _ = io.WriteString(sum, ref)

	err := s.o.Driver.ReadImage(ctx, s.dataset(ref), func(dir string) error { return listChangeTimes(ctx, dir, sum) })

	return fmt.Sprintf("image-%x", sum.Sum(nil)), err
}

// listChangeTimes writes the name, size and change time of each file in a tree.
func listChangeTimes(ctx context.Context, dir string, to io.Writer) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // read-only

	return volumefs.WalkLive(root, ".", func(name string, entry fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = entry.Info()
		}

		switch {
		case host.IsMissing(err): // removed meanwhile
			return nil
		case err != nil:
			return err
		}

		_, err = fmt.Fprintf(to, "%q %d %d\n", name, info.Size(), host.ChangeTime(info).UnixNano())

		return errors.Join(err, ctx.Err())
	})
}

// Export writes an archive from which [Store.Import] makes an image with the same files and defaults. The host does not
// keep the original layers, so that image has only one, and has another digest. The img is nil for a base image.
func (s *Store) Export(ctx context.Context, ref string, img *Image, to io.Writer) error {
	if img == nil {
		return s.o.Driver.ReadImage(ctx, s.dataset(ref), func(dir string) error { return filework.Export(ctx, dir, to) })
	}

	return s.o.Driver.ReadImage(ctx, s.dataset(img.ID()), func(dir string) error {
		return s.writeSaved(img, to, func(layer io.Writer) error { return filework.Export(ctx, dir, layer) })
	})
}

// writeSaved writes an archive in the format of docker save. It calls writeLayer twice instead of using a temporary
// file, because the size of the layer comes before its content.
func (s *Store) writeSaved(img *Image, to io.Writer, writeLayer func(io.Writer) error) error {
	const (
		layerName  = "layer.tar"
		configName = "config.json"
	)

	var size int64

	count := writerFunc(func(p []byte) (int, error) {
		size += int64(len(p))
		return len(p), nil
	})

	if err := writeLayer(count); err != nil {
		return err
	}

	archive := tar.NewWriter(to)
	sum := sha256.New()

	if err := archive.WriteHeader(&tar.Header{Name: layerName, Mode: 0o644, Size: size}); err != nil {
		return err
	}

	if err := writeLayer(io.MultiWriter(archive, sum)); err != nil {
		return err
	}

	config := savedConfig{OS: s.platform().OS, Architecture: s.platform().Architecture, Config: img.config()}
	config.RootFS = v1.RootFS{Type: "layers", DiffIDs: []v1.Hash{{Algorithm: "sha256", Hex: fmt.Sprintf("%x", sum.Sum(nil))}}}

	configText, configErr := json.Marshal(config)
	manifest, manifestErr := json.Marshal(tarball.Manifest{{Config: configName, Layers: []string{layerName}}})

	add := func(name string, content []byte) error {
		headerErr := archive.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(content))})
		_, err := archive.Write(content)

		return errors.Join(headerErr, err)
	}

	return errors.Join(configErr, manifestErr, add(configName, configText), add("manifest.json", manifest), archive.Close())
}

// savedConfig is a v1.ConfigFile that can hold the start interval of a health check.
type savedConfig struct {
	OS           string        `json:"os"`
	Architecture string        `json:"architecture"`
	RootFS       v1.RootFS     `json:"rootfs"`
	Config       savedDefaults `json:"config"`
}

type savedDefaults struct {
	v1.Config

	Healthcheck *savedHealthcheck `json:",omitempty"`
}

type savedHealthcheck struct {
	v1.HealthConfig

	StartInterval time.Duration `json:",omitempty"`
}

// config is the inverse of [Store.describe].
func (i *Image) config() savedDefaults {
	defaults := savedDefaults{Config: v1.Config{
		Entrypoint: i.Entrypoint,
		Cmd:        i.Cmd,
		Env:        i.Env,
		User:       i.User,
		WorkingDir: i.WorkingDir,
		StopSignal: i.StopSignal,
		Volumes:    map[string]struct{}{},
	}}

	for _, path := range i.Volumes {
		defaults.Volumes[path] = struct{}{}
	}

	if check := i.Healthcheck; check != nil {
		seconds := func(n int) time.Duration { return time.Duration(n) * time.Second }

		defaults.Healthcheck = &savedHealthcheck{StartInterval: seconds(check.StartIntervalSeconds), HealthConfig: v1.HealthConfig{
			Test:        append([]string{"CMD"}, check.Command...),
			Interval:    seconds(check.IntervalSeconds),
			Timeout:     seconds(check.TimeoutSeconds),
			StartPeriod: seconds(check.StartPeriodSeconds),
			Retries:     check.Retries,
		}}
	}

	return defaults
}
