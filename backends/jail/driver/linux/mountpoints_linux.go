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

// placeMounts resolves the symlinks in the destination of each mount, within the jail's root
// directory, and updates mounts in place. It fails if a symlink leads to a reserved path such as
// /dev. Call it before every start of a container, because the jail may have changed its symlinks.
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

// reserveRuntimeDirs deletes any file or symlink in a jail's root that is in the place of a
// directory which runc mounts, such as /dev. runc then creates a real directory there. The jail's
// image is not modified.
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

// A jailView is a [securejoin.VFS] for resolving paths inside a jail before it starts. It shows the
// jail's root file system as if the listed mounts were already in place.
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
