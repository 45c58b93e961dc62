package freebsd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// jailDir returns the private directory for a jail's files and process specs.
func (s *system) jailDir(name string) string { return s.Dir + "/jails/" + name }

// stateFormat returns the version and the size limit of the files in which the driver stores commands and pf settings.
func stateFormat() statefile.Format {
	return statefile.Format{Version: 1, MaxSize: 16 << 20}
}

// saveState atomically writes a private file, and creates its directory.
func saveState(ctx context.Context, file string, record any) error {
	if err := os.MkdirAll(path.Dir(file), 0o700); err != nil {
		return err
	}

	return stateFormat().SaveFile(ctx, file, record)
}

func writeFile(ctx context.Context, file, content string) error {
	if err := os.MkdirAll(path.Dir(file), 0o700); err != nil {
		return err
	}

	tree, err := host.OpenTree(path.Dir(file))
	if err != nil {
		return err
	}
	defer tree.Close() //nolint:errcheck // Put has synced

	mode := os.FileMode(0o600)
	_, err = tree.Put(ctx, "/"+path.Base(file), strings.NewReader(content), host.Attr{Mode: &mode})
	return err
}

// placeholder is the content of a file that Keel has created as a mount point. Keel recognizes such a file by this
// text, and removes it after unmounting.
const placeholder = "Keel mounts a file here.\n"

// storeFile writes one of a jail's files to the given path on the host. It looks up the file's owner among the accounts
// in the jail's root.
func (m mounts) storeFile(ctx context.Context, source, root string, f driver.File) error {
	if f.Source != "" {
		return linkFile(f.Source, source)
	}

	owner, err := rootfs.LookupUser(path.Join(m.Root, root), f.Owner)
	if err == nil {
		err = writeFile(ctx, source, f.Content)
	}
	if err == nil && f.Owner != "" {
		err = os.Chown(source, owner.Uid, owner.Gid)
	}
	if err == nil {
		err = os.Chmod(source, f.Mode)
	}

	return err
}

// linkFile creates link as a hard link to existing, replacing whatever is at that path. The driver
// links host files into its own directory before it mounts them in a jail, so that it can later
// recognize its mounts by their source path.
func linkFile(existing, link string) error {
	if err := os.MkdirAll(path.Dir(link), 0o700); err != nil {
		return err
	}

	if err := os.RemoveAll(link); err != nil {
		return err
	}

	return os.Link(existing, link)
}

// mountFile stores a file on the host, and mounts it read-only in a root that no jail uses yet. This keeps the content
// out of the root and its backups. FreeBSD's nullfs(4) can mount single files since release 13.2.
func (m mounts) mountFile(ctx context.Context, source, root string, f driver.File) error {
	if err := m.storeFile(ctx, source, root, f); err != nil {
		return err
	}

	err := m.inRoot(root, func(tree *host.Tree) error { return makeFileMountPoint(ctx, tree, f.Path) })
	if err != nil {
		return err
	}

	return m.nullfs(ctx, source, root, f.Path, "ro", nil)
}

func makeFileMountPoint(ctx context.Context, root *host.Tree, file string) error {
	if _, err := root.Mkdir(path.Dir(file), 0o755); err != nil {
		return err
	}

	info, err := root.Stat(file)
	switch {
	case host.IsMissing(err):
		_, err = root.Remove(file)
		if err == nil { // the Remove above clears a dangling symlink, if there is one
			_, err = root.Put(ctx, file, strings.NewReader(placeholder), host.Attr{})
		}
	case err == nil && !info.Mode().IsRegular():
		err = fmt.Errorf("the mount point is not a regular file in the image")
	}

	return err
}

// unmountRuntime unmounts /dev, /proc, the tmpfs mounts and the files from the root of a removed jail. jail(8) leaves
// them mounted.
func (s *system) unmountRuntime(ctx context.Context, root string) error {
	list, err := mounts{s}.List(ctx)
	for _, one := range slices.Backward(list) {
		if !s.isRuntimeMount(one, root) {
			continue
		}

		err := (mounts{s}).Unmount(ctx, one.Target)
		if err != nil && !errors.Is(err, driver.ErrNotMounted) {
			return err
		}

		s.removePlaceholder(root, strings.TrimPrefix(one.Target, root))
	}

	return err
}

// isRuntimeMount reports whether mount must be removed when the jail with this root directory
// stops. Those mounts are /dev and everything below it, /proc, tmpfs mounts, and the single files
// that Keel has mounted, such as /etc/resolv.conf.
func (s *system) isRuntimeMount(mount storage.Mount, root string) bool {
	isFile := strings.HasPrefix(mount.Source, s.jailDir("")) && strings.HasPrefix(mount.Target, root+"/")
	inDev := strings.HasPrefix(mount.Target+"/", root+"/dev/")
	isProc := mount.Target == root+"/proc" && !path.IsAbs(mount.Source) // the source of a volume would be a path
	isTmpfs := mount.Source == driver.Tmpfs && strings.HasPrefix(mount.Target, root+"/")

	return isFile || inDev || isProc || isTmpfs
}

// removePlaceholder removes a file if Keel created it as a mount point. It ignores errors, because a damaged root must
// not prevent a jail from stopping.
func (s *system) removePlaceholder(root, file string) {
	_ = s.inRoot(root, func(tree *host.Tree) error {
		_, content, err := tree.Load(file, false, int64(len(placeholder)))
		if string(content) == placeholder {
			_, err = tree.Remove(file)
		}

		return err
	})
}
