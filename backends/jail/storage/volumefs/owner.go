package volumefs

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"strings"
)

// modeBits are the parts of a mode that chmod sets.
const modeBits = fs.ModePerm | fs.ModeSetuid | fs.ModeSetgid | fs.ModeSticky

// Owner returns the owner and the mode of a volume's top directory.
func Owner(dir string) (uid, gid int, mode fs.FileMode, err error) {
	info, err := os.Stat(dir)
	if err != nil {
		return 0, 0, 0, err
	}

	uid, gid = ownerOf(info)

	return uid, gid, info.Mode() & modeBits, nil
}

// UID returns the user who owns a file. The info must come from package os.
func UID(info fs.FileInfo) int {
	uid, _ := ownerOf(info)

	return uid
}

// SetOwner sets the owner and the mode of a volume's top directory.
func SetOwner(dir string, uid, gid int, mode fs.FileMode) error {
	if err := os.Chown(dir, uid, gid); err != nil {
		return err
	}

	return os.Chmod(dir, mode&modeBits)
}

// Xattrs returns the ACLs, file capabilities and user extended attributes of a volume's top directory, encoded as a URL
// query string.
func Xattrs(dir string) (string, error) {
	const maxSize = 8 << 10

	records, err := xattrRecords(dir)

	values := url.Values{}
	for key, value := range records {
		values.Set(unescapeXattr(strings.TrimPrefix(key, paxXattr)), value)
	}

	encoded := values.Encode()
	if len(encoded) > maxSize {
		return "", ErrOverLimit.Withf("the extended attributes of the volume's top directory exceed %d KiB: "+
			"remove some of the attributes", maxSize>>10)
	}

	return encoded, err
}

// SetXattrs sets the extended attributes of a directory from a string that [Xattrs] has returned. It ignores all
// attributes except ACLs, file capabilities and user attributes.
func SetXattrs(dir, encoded string) error {
	values, err := url.ParseQuery(encoded)

	for name := range values {
		if isPortable(name) {
			err = errors.Join(err, setXattr(dir, name, []byte(values.Get(name))))
		}
	}

	if err != nil {
		return fmt.Errorf("set the extended attributes of the top directory: %w", err)
	}

	return nil
}
