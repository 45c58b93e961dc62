package linux

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/overlay"
	"github.com/tlspu/keel/backends/jail/driver/linux/userns"
	"github.com/tlspu/keel/backends/jail/storage/filework"
)

// layers implements [driver.Layers]. Like a dataset, a layer is created and removed atomically, by a single rename.
type layers struct{ *system }

const (
	layersDir = "/layers/" // in DataDir
	viewsDir  = "/views/"  // in RunDir
)

func (l layers) dir(layer string) string { return l.DataDir + layersDir + layer }

func (l layers) Has(layer string) bool {
	_, err := os.Lstat(l.dir(layer))

	return err == nil
}

func (l layers) Create(ctx context.Context, layer string, fill func(dir string) error) error {
	if l.Has(layer) {
		return nil
	}

	tmp := l.DataDir + tmpDir + "/" + rand.Text()
	if err := makePublicDir(tmp); err != nil {
		return err
	}

	err := fill(tmp)
	if err == nil {
		err = syncPath(tmp, unix.Syncfs)
	}

	if err == nil {
		err = os.Rename(tmp, l.dir(layer))
	}

	if err != nil {
		_ = filework.RemoveAll(context.WithoutCancel(ctx), tmp) // the next agent removes what is left
	}

	// Another pull may have created the same layer in the meantime, from a differently compressed blob.
	if l.Has(layer) {
		return nil
	}

	return err
}

func (l layers) Stack(ctx context.Context, image string, stacked []string) error {
	if err := syncPath(l.dir(""), unix.Fsync); err != nil {
		return err
	}

	err := datasets(l).create(ctx, image, datasetProperties{Layers: stacked}, func(dir string) error {
		// Many entrypoint scripts look for this file to detect that they run in a container.
		return os.WriteFile(dir+contentDir+"/.dockerenv", nil, 0o644)
	})
	if errors.Is(err, driver.ErrExists) {
		return nil
	}

	return err
}

// lowerDirs returns the overlayfs lower directories of an image: its layers, topmost first,
// followed by the image's own directory.
func (l layers) lowerDirs(image string) (dirs []string, err error) {
	var set datasetProperties

	if isOCIImage(image) {
		if err := loadState(datasets(l).dir(image)+metaFile, &set); err != nil {
			return nil, fmt.Errorf("read the layers of image %s: %w", image, err)
		}
	}

	// overlayfs rejects a directory that is listed twice. Keep only the higher occurrence of a layer, which hides all
	// files of the lower one anyway.
	for _, layer := range slices.Backward(set.Layers) {
		if !slices.Contains(dirs, l.dir(layer)) {
			dirs = append(dirs, l.dir(layer))
		}
	}

	return append(dirs, datasets(l).Path(image)), nil
}

func isOCIImage(dataset string) bool { return strings.HasPrefix(dataset, namePrefix+"oci/") }

// View mounts the layers of an image while the given function runs. The mount is not kept, because du and backup
// programs would count shared layers once more for each image.
func (l layers) View(image string, read func(dir string) error) error {
	lower, err := l.lowerDirs(image)
	if err != nil {
		return err
	}

	if len(lower) == 1 {
		return read(lower[0])
	}

	view, err := os.MkdirTemp(l.RunDir+viewsDir, "")
	if err != nil {
		return err
	}
	defer removeView(view)

	if err := mountOverlay(lower, "", view); err != nil {
		return err
	}

	return read(view)
}

func mountOverlay(lower []string, dir, target string) error {
	err := overlay.Overlay{Lower: lower, Dir: dir, UserXattr: userns.IsNested()}.Mount(target)
	if err != nil {
		return fmt.Errorf("mount the overlay of the image: %w: "+
			"see dmesg, and put --state-dir on a file system such as ext4 or XFS", err)
	}

	return nil
}

// removeView unmounts and removes a temporary mount that View has made. It ignores errors, because the next agent tries
// again at startup.
func removeView(view string) {
	_ = unix.Unmount(view, unix.MNT_DETACH)
	_ = os.Remove(view)
}

// removeViews removes the temporary mounts of View that a killed agent left behind.
func (l layers) removeViews() {
	views, _ := listDir(l.RunDir + viewsDir) // the next agent tries again

	for _, view := range views {
		removeView(l.RunDir + viewsDir + view)
	}
}

// Prune removes the layers that no image uses. It removes nothing if the layer list of any image cannot be read.
func (l layers) Prune(ctx context.Context) error {
	all, err := datasets(l).List(ctx)
	if err != nil {
		return err
	}

	unused, err := listDir(l.dir(""))
	if err != nil {
		return err
	}

	for dataset := range all {
		used, err := l.lowerDirs(dataset)
		if err != nil {
			return err
		}

		unused = slices.DeleteFunc(unused, func(layer string) bool { return slices.Contains(used, l.dir(layer)) })
	}

	for _, layer := range unused {
		err = errors.Join(err, l.discard(ctx, l.dir(layer)))
	}

	return err
}
