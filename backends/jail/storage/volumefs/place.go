package volumefs

import (
	"errors"
	"io"
	"os"
	"slices"
)

// A Place is a fingerprint of a directory's location that remains the same across reboots. Keel
// compares it with a saved Place to detect, for example, that a volume's disk is not mounted. The
// zero value means that the location is unknown.
type Place struct {
	Inode  uint64 `json:"inode"`
	Parent uint64 `json:"parent"` // the inode of the parent directory
	Depth  int    `json:"depth"`  // levels below the root of the file system

	// Serial is used instead of the other fields if the directory is a dataset. See driver.Driver.Serial.
	Serial string `json:"serial,omitempty"`
}

// PlaceOf returns the Place of a directory. It also reports whether the directory is empty apart from lost+found, like
// a new file system.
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

// ancestry returns the device and inode numbers of dir and of each directory above it. The list
// ends one level above the mount point of dir's file system.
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
