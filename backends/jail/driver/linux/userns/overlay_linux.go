package userns

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver/linux/overlay"
)

// overlayOwner is the on-disk user ID for the files that overlayfs creates for itself: its work
// directory and its whiteouts. overlayfs creates them as the host's root user. An idmapped overlay
// must therefore map that user to some ID, or it becomes read-only.
const overlayOwner = math.MaxInt32

// MountOverlay mounts a writable, idmapped overlay at target. A file that has the owner N on disk
// appears to the host with the owner r+N, and so has the owner N again inside the jail's user
// namespace.
func (r Range) MountOverlay(ctx context.Context, layers overlay.Overlay, target string) error {
	tree, err := r.openOverlay(ctx, layers)
	if err != nil {
		return err
	}
	defer unix.Close(tree) //nolint:errcheck // O_PATH

	return attach(tree, target)
}

func attach(tree int, target string) error {
	return os.NewSyscallError("move_mount", unix.MoveMount(tree, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH))
}

// openOverlay returns the file descriptor of a detached overlay with idmapped layers. Before Linux 6.15, the layers of
// an overlay must be attached mounts. They are therefore mounted in a temporary mount namespace, which leaves no mounts
// behind on the host.
func (r Range) openOverlay(ctx context.Context, layers overlay.Overlay) (tree int, err error) {
	dir := layers.Dir
	mapping := r.mapping() + fmt.Sprintln(overlayOwner, 0, 1)

	err = withNamespaces(ctx, mapping, func(namespaces string) error {
		return inOwnMountNamespace(func() (err error) {
			for _, layer := range append([]string{dir}, layers.Lower...) {
				if err := shiftInPlace(layer, namespaces+"/user"); err != nil {
					return fmt.Errorf("%s: %w", layer, err)
				}
			}

			if err := layers.Mount(dir); err != nil {
				return fmt.Errorf("mount an overlay of idmapped layers: %w: this feature needs Linux 5.19 or later", err)
			}

			if err := unix.Access(dir, unix.W_OK); errors.Is(err, unix.EROFS) {
				return errors.New("an overlay of idmapped layers is read-only: free space on the disk, or see dmesg")
			}

			tree, err = openTree(dir)

			return err
		})
	})

	return tree, err
}

func openTree(path string) (int, error) {
	tree, err := unix.OpenTree(unix.AT_FDCWD, path, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)

	return tree, os.NewSyscallError("open_tree", err)
}

func shiftInPlace(path, namespace string) error {
	tree, err := openTree(path)
	if err != nil {
		return err
	}
	defer unix.Close(tree) //nolint:errcheck // O_PATH

	if err := Shift(tree, namespace); err != nil {
		return err
	}

	return attach(tree, path)
}

// inOwnMountNamespace calls f on a thread with a new mount namespace. The thread exits afterwards, which discards the
// namespace.
func inOwnMountNamespace(f func() error) error {
	done := make(chan error, 1)

	go func() {
		runtime.LockOSThread()

		// Do not use the main thread, because it never exits and /proc/self shows its mounts. Keep it locked during the
		// recursive call, so that the new goroutine runs on another thread.
		if unix.Gettid() == os.Getpid() {
			defer runtime.UnlockOSThread()

			done <- inOwnMountNamespace(f)

			return
		}

		err := unix.Unshare(unix.CLONE_NEWNS)
		if err == nil {
			err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, "")
		}

		if err == nil {
			err = f()
		}

		done <- err
	}()

	return <-done
}

// Probe returns an error if jails whose roots are on the same file system as dir cannot have user namespaces. It
// changes nothing on the host.
func Probe(ctx context.Context, dir string) error {
	if IsNested() {
		return errors.New("this host is a container with a user namespace, and its jails must share that namespace: " +
			"set hostUsers: true")
	}

	var kernel unix.Utsname
	if err := unix.Uname(&kernel); err != nil {
		return err
	}

	version := make([]int, 2)
	_, _ = fmt.Sscanf(unix.ByteSliceToString(kernel.Release[:]), "%d.%d", &version[0], &version[1]) // 0 if unparsable

	if slices.Compare(version, []int{5, 19}) < 0 {
		return errors.New("overlayfs cannot use idmapped layers: install Linux 5.19 or later")
	}

	tree, err := openTree(dir)
	if err != nil {
		return err
	}
	defer unix.Close(tree) //nolint:errcheck // O_PATH

	return withNamespaces(ctx, firstRange.mapping(), func(namespaces string) error {
		if err := Shift(tree, namespaces+"/user"); err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}

		return nil
	})
}
