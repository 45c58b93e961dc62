package overlay

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// An Overlay shows several directories as one.
type Overlay struct {
	// Lower lists the read-only directories, the topmost first.
	Lower []string
	// Dir is the parent of the directories upper and work. If Dir is "", the overlay is read-only, and Lower must list
	// at least two directories.
	Dir string
	// UserXattr makes overlayfs use the extended attributes user.overlay.*. Set it inside a user namespace, where
	// trusted.overlay.* is not available.
	UserXattr bool
}

// Mount mounts the overlay with the nodev flag. target must be an existing directory.
func (o Overlay) Mount(target string) error {
	var lower []string

	// Refer to the layers by short /proc/self/fd paths. The kernel truncates the mount options at one page, which would
	// only hold about 40 ordinary paths.
	for _, dir := range o.Lower {
		handle, err := os.Open(dir)
		if err != nil {
			return err
		}
		defer handle.Close() //nolint:errcheck // read-only

		lower = append(lower, fmt.Sprint("/proc/self/fd/", handle.Fd()))
	}

	options := "lowerdir=" + strings.Join(lower, ":")
	if o.Dir != "" {
		options += fmt.Sprintf(",upperdir=%s/upper,workdir=%[1]s/work", o.Dir)
	}

	if o.UserXattr {
		options += ",userxattr"
	}

	if len(options) >= os.Getpagesize() {
		return fmt.Errorf("%d layers are too many for one mount", len(lower))
	}

	return unix.Mount("overlay", target, "overlay", unix.MS_NODEV, options)
}
