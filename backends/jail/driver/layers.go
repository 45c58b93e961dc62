package driver

import "context"

// MaxLayers is the most layers that [Layers] can stack. Docker builds no image with more than 127.
const MaxLayers = 160

// Layers stores each layer of OCI images once, and makes images by stacking them. A layer is named by the hexadecimal
// SHA-256 of its uncompressed archive, and has its whiteouts in the format of overlayfs.
type Layers interface {
	// Has reports whether a layer is known to be complete.
	Has(layer string) bool
	// Create is like Datasets.Create, for a layer.
	Create(ctx context.Context, layer string, fill func(dir string) error) error
	// Stack creates the dataset of an image from existing layers, the lowest first. An existing one stays unchanged.
	// Its Path does not show the layers.
	Stack(ctx context.Context, image string, layers []string) error
	// View calls read with a directory that has the files of any image for that call. ErrNotFound: no such image.
	View(image string, read func(dir string) error) error
	// Prune removes the layers that no image has. The caller must not be between a Create and its Stack.
	Prune(ctx context.Context) error
}

// ReadImage calls read with a directory that has the files of an image for that call. If there is no such image, it
// returns ErrNotFound or passes a missing directory.
func (d *Driver) ReadImage(dataset string, read func(dir string) error) error {
	if d.Layers == nil {
		return read(d.Datasets.Path(dataset))
	}

	return d.Layers.View(dataset, read)
}
