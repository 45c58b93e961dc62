package linux

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/moby/sys/user"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/overlay"
	"github.com/tlspu/keel/backends/jail/driver/linux/userns"
)

// users implements the steps that differ between jails with and without a user namespace.
type users struct{ *system }

// pool returns the pool of ID ranges. Its directory is next to RunDir and not inside it, because only the host's root
// user can enter RunDir.
func (u users) pool() userns.Pool {
	return userns.Pool{Dir: u.RunDir + "-users", Delegated: []string{"/etc/subuid", "/etc/subgid"}}
}

// namespace returns the path at which a jail's user namespace is pinned.
func (u users) namespace(name string) string { return jails(u).dir(name) + "/userns" }

// check rejects a sandbox whose user namespace would not work on this host.
func (u users) check(ctx context.Context, s driver.Sandbox) error {
	if !s.UserNamespace {
		return nil
	}

	if s.HostNetwork || s.HostPID || s.Privileged {
		return driver.Unsupported("hostUsers", "a jail with hostNetwork, hostPID or privileged cannot have a user "+
			"namespace: set hostUsers: true")
	}

	// In a user namespace, runc cannot create device nodes. It bind-mounts the host's nodes instead, so they keep their
	// paths and permissions.
	for _, device := range s.Devices {
		nodes, err := findDevices(device.HostPath, device.Path())
		if err != nil {
			return err
		}

		needed := fs.FileMode(0o006)
		if device.ReadOnly {
			needed = 0o004
		}

		isClosed := func(node specs.LinuxDevice) bool { return *node.FileMode&needed != needed }
		if device.Path() != device.HostPath || slices.ContainsFunc(nodes, isClosed) {
			return driver.Unsupported("devices",
				"in a user namespace, "+device.HostPath+" must keep its path and be accessible to all users: "+
					"set hostUsers: true")
		}
	}

	if err := userns.Probe(ctx, u.DataDir); err != nil {
		return driver.Unsupported("hostUsers", err.Error())
	}

	return nil
}

// lookup finds an account in a jail. It fails if one of the account's IDs is outside the jail's user namespace.
func (u users) lookup(b bundle, name string) (*user.ExecUser, error) {
	account, err := mounts(u).lookupUser(b.Root, name)
	if err != nil {
		return nil, err
	}

	return account, b.IDs.Check(append([]int{account.Uid, account.Gid}, account.Sgids...)...)
}

// prepare mounts the root of a new jail, and creates its namespaces.
func (u users) prepare(ctx context.Context, c driver.Config) (ids userns.Range, err error) {
	network := jails(u).netns(c.Name)

	if !c.Sandbox.UserNamespace {
		if err := createNetns(network); err != nil {
			return 0, fmt.Errorf("create network namespace: %w", err)
		}

		return 0, u.mountRootFor(ctx, c.Root, 0)
	}

	// Give the jail's directory its own tmpfs. /run may be mounted noexec, and in a user namespace the bind mounts of
	// the jail's files could not drop that flag. See lockedOptions.
	if err := unix.Mount("tmpfs", jails(u).dir(c.Name), "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=700"); err != nil {
		return 0, fmt.Errorf("mount a tmpfs for the jail's files: %w", err)
	}

	ids, err = u.pool().Claim(c.Name)
	if err != nil {
		return 0, err
	}

	if err := ids.Create(ctx, u.namespace(c.Name), network); err != nil {
		return 0, err
	}

	if err := u.mountRootFor(ctx, c.Root, ids); err != nil {
		return 0, err
	}

	return ids, u.pool().Expose(ids, c.Root)
}

// mountRootFor mounts a jail's root file system, with the owners of its files shifted into the given range of IDs. If
// the root is already mounted with a different range, mountRootFor mounts it again. It returns ErrBusy if a jail is
// still using that earlier mount.
func (u users) mountRootFor(ctx context.Context, root string, ids userns.Range) error {
	if err := u.mountRoot(root); err != nil {
		return err
	}

	dir := filepath.Dir(root)

	var shown, stored unix.Stat_t
	if err := errors.Join(unix.Stat(root, &shown), unix.Stat(dir+"/upper", &stored)); err != nil {
		return fmt.Errorf("read the owner of %s: %w", root, err)
	}

	if shown.Uid == stored.Uid+uint32(ids) {
		return nil
	}

	var set datasetProperties
	if err := loadState(dir+metaFile, &set); err != nil {
		return err
	}

	if err := jails(u).checkRootUnused(root); err != nil {
		return err
	}

	if err := unmount(root); err != nil {
		return err
	}

	if ids == 0 {
		return u.mountRoot(root)
	}

	lower, err := layers(u).lowerDirs(set.Origin)
	if err != nil {
		return err
	}

	return ids.MountOverlay(ctx, overlay.Overlay{Lower: lower, Dir: dir}, root)
}

// release unmounts the user and network namespaces of the named jail, and frees its range of user
// IDs. The jail's root file system remains mounted.
func (u users) release(name string) error {
	for _, pinned := range []string{u.namespace(name), jails(u).netns(name), jails(u).dir(name)} {
		_ = unix.Unmount(pinned, unix.MNT_DETACH) // if this fails, removing the path reports an error
	}

	return u.pool().Release(name)
}

// enter makes a container join the user namespace of its jail.
func (u users) enter(spec *specs.Spec, name string, ids userns.Range) {
	mapping := []specs.LinuxIDMapping{{HostID: uint32(ids), Size: userns.Size}}

	spec.Root.Path = u.pool().Root(ids)
	spec.Linux.UIDMappings = mapping
	spec.Linux.GIDMappings = mapping
	spec.Linux.Namespaces = append(spec.Linux.Namespaces, specs.LinuxNamespace{Type: specs.UserNamespace, Path: u.namespace(name)})

	for i, mount := range spec.Mounts {
		if slices.Contains(mount.Options, "bind") {
			spec.Mounts[i].Options = slices.Concat(mount.Options, lockedOptions(mount.Source))
		}
	}
}

// lockedOptions returns the restrictive options, such as ro and noexec, of the mount that contains path. In a user
// namespace, the kernel refuses to remount a bind mount unless these options are repeated.
func lockedOptions(path string) (options []string) {
	var st unix.Statfs_t
	_ = unix.Statfs(path, &st) // runc reports a missing file

	names := map[int64]string{unix.ST_RDONLY: "ro", unix.ST_NOSUID: "nosuid", unix.ST_NODEV: "nodev", unix.ST_NOEXEC: "noexec"}

	for flag, option := range names {
		if st.Flags&flag != 0 {
			options = append(options, option)
		}
	}

	return options
}
