package memory

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/jail/storage/volumefs"
)

// Volumes and their snapshots have real files, in these subdirectories of Simulator.dir. Images and roots have no
// files.
//
// New content is first stored under a new serial number. It takes effect when the state that refers to this number is
// saved, and settle then moves the directories into place. A change to several volumes is therefore atomic, even across
// a crash.
const (
	volumesDir = "/volumes/" // by dataset name, with each / replaced by +
	contentDir = "/content/" // by serial number: the content of snapshots, and of volumes that settle has yet to move
	stagingDir = "/staging/" // temporary directories that are being filled
)

func isVolume(dataset string) bool { return strings.Contains(dataset, "/keel/volumes/") }

func (sim *Simulator) volumePath(dataset string) string {
	return sim.dir + volumesDir + strings.ReplaceAll(dataset, "/", "+")
}

func (sim *Simulator) contentPath(serial int) string {
	return sim.dir + contentDir + strconv.Itoa(serial)
}

// storedPath converts the path of a simulated volume's directory to "/" followed by the volume's
// dataset name, so that the saved state does not depend on where the simulator keeps its files. It
// returns other paths unchanged.
func (sim *Simulator) storedPath(path string) string {
	if name, ok := strings.CutPrefix(path, sim.dir+volumesDir); ok {
		return "/" + strings.ReplaceAll(name, "+", "/")
	}

	return path
}

// realPath converts a volume's path from the simulator's saved state to the directory that holds
// the volume's files. It returns other paths unchanged, and is the inverse of storedPath.
func (sim *Simulator) realPath(stored string) string {
	if isVolume(stored) {
		return sim.volumePath(strings.TrimPrefix(stored, "/"))
	}

	return stored
}

// stage creates a temporary directory, calls fill and then use with it, and removes the directory.
// fill may be nil.
func (sim *Simulator) stage(fill, use func(dir string) error) error {
	dir := sim.dir + stagingDir + rand.Text()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	defer removeAll(dir) //nolint:errcheck // Open removes what is left

	if fill != nil {
		if err := fill(dir); err != nil {
			return err
		}
	}

	return use(dir)
}

// adopt moves the temporary directory dir into the simulator's storage for volumes and snapshots,
// and returns the new serial number that identifies it there. The caller must hold sim.mu.
func (sim *Simulator) adopt(dir string) (serial int, err error) {
	if err := os.MkdirAll(sim.dir+contentDir, 0o700); err != nil {
		return 0, err
	}

	sim.state.Serial++

	return sim.state.Serial, os.Rename(dir, sim.contentPath(sim.state.Serial))
}

// duplicate copies a directory into the simulator's storage for volumes and snapshots, and returns
// the serial number that identifies the copy. The caller must hold sim.mu.
func (sim *Simulator) duplicate(ctx context.Context, from string) (serial int, err error) {
	fill := func(dir string) error {
		archive, writer := io.Pipe()
		defer archive.Close() //nolint:errcheck // it never fails

		go func() { _ = writer.CloseWithError(volumefs.Export(ctx, from, writer)) }()

		return volumefs.Import(ctx, archive, dir, math.MaxInt64)
	}

	err = sim.stage(fill, func(dir string) (err error) {
		serial, err = sim.adopt(dir)
		return err
	})

	return serial, err
}

// settle makes the directories on disk match the simulator's list of volumes and snapshots. It
// moves newly prepared files into their volumes, and deletes the directories that are no longer
// listed. The caller must hold sim.mu.
func (sim *Simulator) settle() error {
	volumes, volumesErr := sim.listFiles(volumesDir)
	unused, contentErr := sim.listFiles(contentDir)

	if err := errors.Join(volumesErr, contentErr); err != nil {
		return err
	}

	maps.Copy(unused, volumes)

	for name, set := range sim.state.Datasets {
		if !isVolume(name) {
			continue
		}

		path := sim.volumePath(name)
		content := sim.contentPath(set.Serial)

		var err error

		switch {
		case unused[content]:
			err = replaceDirectory(path, content)
		case !volumes[path]:
			err = os.Mkdir(path, 0o700)
		}

		if err != nil {
			return err
		}

		delete(unused, path)
	}

	for _, serials := range sim.state.Snapshots {
		for _, serial := range serials {
			delete(unused, sim.contentPath(serial))
		}
	}

	for path := range unused {
		if err := removeAll(path); err != nil {
			return err
		}
	}

	return nil
}

// listFiles returns the set of paths in a subdirectory of Simulator.dir. It creates the subdirectory if necessary.
func (sim *Simulator) listFiles(dir string) (map[string]bool, error) {
	if err := os.MkdirAll(sim.dir+dir, 0o700); err != nil {
		return nil, err
	}

	entries, err := os.ReadDir(sim.dir + dir)

	paths := map[string]bool{}
	for _, entry := range entries {
		paths[sim.dir+dir+entry.Name()] = true
	}

	return paths, err
}

func replaceDirectory(path, replacement string) error {
	if err := removeAll(path); err != nil {
		return err
	}

	return os.Rename(replacement, path)
}

// removeAll is like os.RemoveAll, but first makes all directories writable. An imported archive may contain read-only
// directories, which only root could empty otherwise.
func removeAll(dir string) error {
	// Ignore errors here, because RemoveAll reports anything that it still cannot remove.
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}

		return os.Chmod(path, 0o700)
	})

	return os.RemoveAll(dir)
}
