package volumefs

import (
	"errors"
	"io"
	"os"
	"slices"
)

// A Place identifies a directory without its device number, which a reboot may change. A different Place reveals, for
// example, that the disk of a volume is not mounted. The zero value is unknown.
type Place struct {
	Inode  uint64 `json:"inode"`
	Parent uint64 `json:"parent"` // its inode
	Depth  int    `json:"depth"`  // below the top of its file system

	// Serial replaces the others for a directory that is a dataset. See driver.Driver.Serial.
	Serial string `json:"serial,omitempty"`
}

// PlaceOf returns the place of a directory, and whether that is as empty as a new file system.
func PlaceOf(dir string) (place Place, isBlank bool, err error) {
	file, err := os.Open(dir)
	if err != nil {
		return Place{}, false, err
	}
	defer file.Close() //nolint:errcheck // read-only

	names, err := file.Readdirnames(2)
	if err != nil && !errors.Is(err, io.EOF) {
		return Place{}, false, err
	}

	chain, err := ancestry(dir)
	if err != nil {
		return Place{}, false, err
	}

	place = Place{Inode: chain[0].inode, Parent: chain[1].inode, Depth: len(chain) - 2}

	return place, len(names) == 0 || slices.Equal(names, []string{"lost+found"}), nil
}

// ancestry returns a directory and its parents, up to the parent of the top of its file system.
func ancestry(dir string) (chain []fileID, err error) {
	for ; ; dir += "/.." {
		info, err := os.Stat(dir)
		if err != nil {
			return nil, err
		}

		id, _ := identify(info)
		isLast := len(chain) > 0 && (id.device != chain[0].device || id == chain[len(chain)-1])

		chain = append(chain, id)
		if isLast {
			return chain, nil
		}
	}
}
