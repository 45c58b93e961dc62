package linux

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	securejoin "github.com/cyphar/filepath-securejoin"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/core/host"
)

// runtimeDirs returns the directories in a jail that the runtime mounts and populates.
//
// runc populates them before it changes into the root, using ordinary paths on the host. If /dev were a symlink, runc
// would create /dev/fd and /dev/ptmx in the host directory that the link points to. So these paths must be real
// directories in the root, and no other mount may cover them.
func runtimeDirs() []string { return []string{"/dev", "/proc", "/sys"} }

// placeMounts prepares a mounted root for the start of a container, and resolves the symlinks in the destination of
// each mount. It must run before every start, because a root may come from an image, a snapshot or a backup, and the
// jail may have changed it since the last start.
func placeMounts(root string, mounts []specs.Mount) error {
	if err := reserveRuntimeDirs(root); err != nil {
		return err
	}

	for i, mount := range mounts {
		// crun also depends on resolved paths, because it cannot create a mount point behind a dangling symlink.
		resolved, err := securejoin.SecureJoinVFS("/", mount.Destination, jailView{root: root, mounts: mounts[:i]})
		if err != nil {
			return fmt.Errorf("find the mount point %s: %w", mount.Destination, err)
		}

		isReserved := resolved == "/" || rootfs.CoveredBy(resolved, runtimeDirs())
		if isReserved && resolved != mount.Destination && !rootfs.Within(resolved, apijail.SharedMemory) {
			return fmt.Errorf("cannot mount at %s: a symlink in the jail leads from there to %.100q, which is reserved: "+
				"remove the symlink, or choose another path", mount.Destination, resolved)
		}

		mounts[i].Destination = resolved
	}

	return nil
}

// reserveRuntimeDirs removes anything that is not a directory from the paths in runtimeDirs. The runtime then creates
// the missing directory. The root is an overlay, so both changes only affect the jail's own layer, and not the image.
func reserveRuntimeDirs(root string) error {
	for _, dir := range runtimeDirs() {
		info, err := os.Lstat(root + dir)
		if err == nil && !info.IsDir() {
			err = os.Remove(root + dir)
		}

		if err != nil && !host.IsMissing(err) {
			return fmt.Errorf("prepare the jail's %s: %w", dir, err)
		}
	}

	return nil
}

// A jailView is a [securejoin.VFS] that shows a root as the runtime will see it once some mounts are in place.
type jailView struct {
	root   string
	mounts []specs.Mount
}

// hostPath translates a path in the jail to the path on the host. File systems that the runtime creates, such as /proc,
// appear empty.
func (v jailView) hostPath(name string) (string, error) {
	for _, mount := range slices.Backward(v.mounts) {
		switch {
		case !rootfs.Within(name, mount.Destination):
		// A mount point is never a symlink, even if the source of the mount is one.
		case mount.Type != "bind", name == mount.Destination:
			return "", fs.ErrNotExist
		default:
			return mount.Source + strings.TrimPrefix(name, mount.Destination), nil
		}
	}

	return v.root + name, nil
}

func (v jailView) Lstat(name string) (fs.FileInfo, error) {
	file, err := v.hostPath(path.Clean(name))
	if err != nil {
		return nil, err
	}

	return os.Lstat(file)
}

func (v jailView) Readlink(name string) (string, error) {
	file, err := v.hostPath(path.Clean(name))
	if err != nil {
		return "", err
	}

	return os.Readlink(file)
}
