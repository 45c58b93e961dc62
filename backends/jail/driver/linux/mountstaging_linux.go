package linux

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/core/host"
)

// A mountStaging passes the volumes of one container safely to runc. runc only accepts paths, and would follow a
// symlink that another jail has planted in a volume's path. So the driver opens each volume without following symlinks,
// and bind-mounts it in the private stagingDir until runc has mounted it in the container.
//
// Never remove stagingDir recursively, because that would delete the contents of the volumes.
type mountStaging struct {
	*system

	prefix        string // begins the names of this container's mount points
	userNamespace string // the path of the container's user namespace, if it has one
}

const stagingDir = "/staging/"

// newMountStaging returns a helper that temporarily mounts the volumes of the named jail in a
// private directory, from where runc mounts them in container. To clean up those mounts for all
// containers of the jail, pass an empty container name.
func newMountStaging(s *system, name, container string) mountStaging {
	if container != "" {
		container += "+"
	}

	return mountStaging{system: s, prefix: name + "+" + container}
}

// begin bind-mounts the volumes of a jail's root in a private directory, where no jail can plant a symlink. It returns
// the mounts for the container's configuration, which use those private paths as their sources.
func (m mountStaging) begin(root string) (list []specs.Mount, err error) {
	table, err := loadTable(mounts{m.system}.tableFile(root))
	if err != nil {
		return nil, err
	}

	if err := m.end(); err != nil {
		return nil, err
	}

	for i, v := range table.Volumes {
		point := m.RunDir + stagingDir + m.prefix + strconv.Itoa(i)
		if err := m.attach(v, point); err != nil {
			return nil, errors.Join(fmt.Errorf("mount %s at %s: %w", v.Source, v.Path, err), m.end())
		}

		// The container's mount must be private, or unmounting the staged mount would propagate to it. The existing
		// restrictions are repeated, because crun clears every flag that is not listed.
		options := append([]string{"rbind", "rprivate"}, lockedOptions(point)...)
		list = append(list, specs.Mount{Destination: v.Path, Type: "bind", Source: point, Options: options})
	}

	return list, nil
}

func (m mountStaging) attach(v volumeMount, point string) error {
	from, st, err := openSource(v.Source)
	if err != nil {
		return err
	}
	defer unix.Close(from) //nolint:errcheck // O_PATH

	if isDir(st) {
		err = os.Mkdir(point, 0o700)
	} else {
		err = unix.Mknod(point, unix.S_IFREG, 0)
	}

	if err != nil {
		return err
	}

	own := []string{m.DataDir, m.RunDir, users{m.system}.pool().Dir}

	if err := bind(from, point, m.userNamespace, v.ReadOnly, !rootfs.CoveredBy(v.Source, own)); err != nil {
		return err
	}

	// A volume such as / also contains copies of the driver's own mounts. Detach them, because they would keep the
	// files of deleted jails on the disk.
	for _, dir := range own {
		if rootfs.Within(dir, v.Source) {
			err = errors.Join(err, detachBelow(filepath.Join(point, strings.TrimPrefix(dir, v.Source))))
		}
	}

	return err
}

func detachBelow(dir string) error {
	all, err := mountsBelow(dir)
	for _, info := range all {
		// The mount may already have been detached together with its parent.
		_ = unix.Unmount(info.Mountpoint, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	}

	return err
}

// end unmounts and removes the temporary bind mounts through which runc gets the volumes. Call it only after the
// container has started or is gone, because a container that is still starting could get an empty mount point instead
// of its volume.
func (m mountStaging) end() error {
	names, err := listDir(m.RunDir + stagingDir)

	for _, name := range names {
		if !strings.HasPrefix(name, m.prefix) {
			continue
		}

		point := m.RunDir + stagingDir + name
		_ = unix.Unmount(point, unix.MNT_DETACH) // if this fails, the removal below reports an error

		if failure := os.Remove(point); !host.IsMissing(failure) {
			err = errors.Join(err, failure)
		}
	}

	return err
}

// endOnceStarted waits in the background until runc has written a PID file to dir, and then removes the temporary bind
// mounts of the container's volumes. The returned finish function removes them at once if they still exist, and waits
// until they are gone.
func (m mountStaging) endOnceStarted(ctx context.Context, dir string) (finish func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))

	poll := startStopPoll()
	poll.Timeout = 0

	var waiting sync.WaitGroup
	waiting.Go(func() {
		_ = poll.Until(ctx, func() (bool, error) { return readPID(dir) != 0, nil }) // finish also ends this wait
		_ = m.end()                                                                 // Destroy tries again
	})

	return func() {
		cancel()
		waiting.Wait()
	}
}
