package driver

import (
	"context"
	"errors"
)

// MaxLayers is the largest number of layers that [Layers] can stack. Images that Docker builds have at most 127.
const MaxLayers = 160

// Layers stores each layer of OCI images once, and assembles images by stacking layers. The name of a layer is the
// hexadecimal SHA-256 of its uncompressed archive. A layer marks deleted files with whiteouts in the format of
// overlayfs.
type Layers interface {
	// Has reports whether a layer is stored and known to be complete.
	Has(layer string) bool
	// Create is like Datasets.Create, for a layer.
	Create(ctx context.Context, layer string, fill func(dir string) error) error
	// Stack creates the dataset of an image from stored layers, which are given lowest first. If the dataset already
	// exists, Stack changes nothing. The image's files are not visible at Datasets.Path; use View to read them.
	Stack(ctx context.Context, image string, layers []string) error
	// View calls read with a directory that shows the files of an image, whether stacked or not. The directory is valid
	// until read returns. View returns ErrNotFound if the image does not exist.
	View(image string, read func(dir string) error) error
	// Prune removes the layers that no image uses. It must not run between the Create of a layer and the Stack that
	// uses the layer, because it would remove the new layer.
	Prune(ctx context.Context) error
}

// ReadImage calls the given function with a directory that shows the files of an image. The directory is valid only
// during that call. If the image does not exist, ReadImage either returns ErrNotFound or passes a directory that does
// not exist.
func (d *Driver) ReadImage(ctx context.Context, dataset string, read func(dir string) error) error {
	if d.Layers != nil {
		return d.Layers.View(dataset, read)
	}

	// A dataset that is not mounted, as after zfs load-key, would look empty.
	if err := d.Datasets.Mount(ctx, dataset); err != nil && !errors.Is(err, ErrNotFound) {
		return err
	}

	return read(d.Datasets.Path(dataset))
}
