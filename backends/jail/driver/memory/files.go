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

// Volumes and their snapshots have real files, below the directory of the Host. Images and roots have none.
//
// New content gets a serial number, and takes effect when the state that has this number is saved. settle then
// makes the directories match, so a change of several volumes survives a crash as a whole.
const (
	volumesDir = "/volumes/" // by dataset, with + for /
	contentDir = "/content/" // by serial number: in a snapshot, or about to become a volume
	stagingDir = "/staging/" // being filled
)

func isVolume(dataset string) bool { return strings.Contains(dataset, "/keel/volumes/") }

func (sim *Simulator) volumePath(dataset string) string {
	return sim.dir + volumesDir + strings.ReplaceAll(dataset, "/", "+")
}

func (sim *Simulator) contentPath(serial int) string {
	return sim.dir + contentDir + strconv.Itoa(serial)
}

// storedPath returns the form of a path in the state, which does not depend on the directory of the Host.
func (sim *Simulator) storedPath(path string) string {
	if name, ok := strings.CutPrefix(path, sim.dir+volumesDir); ok {
		return "/" + strings.ReplaceAll(name, "+", "/")
	}

	return path
}

// realPath undoes storedPath.
func (sim *Simulator) realPath(stored string) string {
	if isVolume(stored) {
		return sim.volumePath(strings.TrimPrefix(stored, "/"))
	}

	return stored
}

// stage calls fill, which may be nil, and then use with a temporary directory.
func (sim *Simulator) stage(fill, use func(dir string) error) error {
	dir := sim.dir + stagingDir + rand.Text()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	defer removeAll(dir) //nolint:errcheck // Open tries again

	if fill != nil {
		if err := fill(dir); err != nil {
			return err
		}
	}

	return use(dir)
}

// adopt gives a staged directory the next serial number. It is called with sim.mu held, like the rest of this file.
func (sim *Simulator) adopt(dir string) (serial int, err error) {
	if err := os.MkdirAll(sim.dir+contentDir, 0o700); err != nil {
		return 0, err
	}

	sim.state.Serial++

	return sim.state.Serial, os.Rename(dir, sim.contentPath(sim.state.Serial))
}

// duplicate returns the serial number of a new copy of a directory.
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

// settle makes the directories match the saved state.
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

// listFiles returns the set of paths in one of the Host's directories, which it creates if necessary.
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

// removeAll also works for an ordinary user if an archive has brought read-only directories.
func removeAll(dir string) error {
	// RemoveAll reports whatever is still in its way.
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}

		return os.Chmod(path, 0o700)
	})

	return os.RemoveAll(dir)
}
