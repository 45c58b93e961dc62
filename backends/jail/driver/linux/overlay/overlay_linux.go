package overlay

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// An Overlay shows several directories as one.
type Overlay struct {
	// Lower has the read-only directories, the topmost first.
	Lower []string
	// Dir contains the directories upper and work. If it is empty, the overlay is read-only and needs two in Lower.
	Dir string
	// UserXattr is necessary inside a user namespace, which cannot use the attributes trusted.overlay.*.
	UserXattr bool
}

// Mount mounts the overlay at an existing directory, without access to devices.
func (o Overlay) Mount(target string) error {
	var lower []string

	// The kernel cuts the options after one page, which holds only some 40 ordinary paths.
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
