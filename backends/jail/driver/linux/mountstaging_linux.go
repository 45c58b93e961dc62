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

// A mountStaging passes the volumes of one container to runc. That only takes paths, and would follow a symlink which
// another jail has planted in one. So the volumes are opened safely, and attached to a private directory until runc
// has them. Nothing may ever remove that directory recursively.
type mountStaging struct {
	*system

	prefix        string // of its mount points
	userNamespace string // the path of the container's, if it has one
}

const stagingDir = "/staging/"

// newMountStaging returns that of a container. Without a container, it can end those of the whole jail.
func newMountStaging(s *system, name, container string) mountStaging {
	if container != "" {
		container += "+"
	}

	return mountStaging{system: s, prefix: name + "+" + container}
}

// begin returns the mounts for the volumes of a root.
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

		// The copy must be private, or the end of the staging would reach it. crun clears the flags that are not named.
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

	// Copies of the driver's own mounts, as in a mount of /, would keep the files of deleted jails on the disk.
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
		_ = unix.Unmount(info.Mountpoint, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // it may have gone with its parent
	}

	return err
}

// end is for a container that has started or is gone. One that is still starting could get an empty mount point.
func (m mountStaging) end() error {
	names, err := listDir(m.RunDir + stagingDir)

	for _, name := range names {
		if !strings.HasPrefix(name, m.prefix) {
			continue
		}

		point := m.RunDir + stagingDir + name
		_ = unix.Unmount(point, unix.MNT_DETACH) // if it is still mounted, it cannot be removed

		if failure := os.Remove(point); !host.IsMissing(failure) {
			err = errors.Join(err, failure)
		}
	}

	return err
}

// endOnceStarted ends the staging when runc has written a PID to dir, or at the latest in finish.
func (m mountStaging) endOnceStarted(ctx context.Context, dir string) (finish func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))

	poll := startStopPoll()
	poll.Timeout = 0

	var waiting sync.WaitGroup
	waiting.Go(func() {
		_ = poll.Until(ctx, func() (bool, error) { return readPID(dir) != 0, nil }) // or until finish
		_ = m.end()                                                                 // Destroy tries again
	})

	return func() {
		cancel()
		waiting.Wait()
	}
}
