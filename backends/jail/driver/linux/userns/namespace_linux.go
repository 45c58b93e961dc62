package userns

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/core/command"
)

// mapping returns the line for uid_map and gid_map that maps a jail's user and group IDs, from 0,
// to the block of host IDs that begins at r. See user_namespaces(7).
func (r Range) mapping() string { return fmt.Sprintln(0, r, Size) }

// withNamespaces creates a user namespace with the given ID mapping, and calls a function with the namespace's
// /proc/PID/ns directory. The options are extra arguments for unshare(1), such as --net. A multithreaded process cannot
// create a user namespace, so the namespaces belong to a child process, which lives until the function returns.
func withNamespaces(ctx context.Context, mapping string, use func(dir string) error, options ...string) error {
	argv := slices.Concat([]string{"unshare", "--user"}, options, []string{"/bin/sh", "-c", "echo $$; read -r line"})

	input, release := io.Pipe()
	output, printed := io.Pipe()

	var child sync.WaitGroup
	child.Go(func() {
		_, err := command.Exec{}.Attach(ctx, command.Cmd{Argv: argv}, command.Streams{In: input, Out: printed, Err: printed})
		_ = printed.CloseWithError(err)
	})

	defer func() {
		_ = errors.Join(release.Close(), output.Close()) // closing a pipe never fails

		child.Wait()
	}()

	line, err := bufio.NewReader(output).ReadString('\n')
	if err != nil {
		return fmt.Errorf("create a user namespace: %w", err)
	}

	pid, err := strconv.Atoi(strings.TrimSpace(line))
	if err != nil {
		return fmt.Errorf("%s: check the sysctl user.max_user_namespaces", strings.TrimSpace(line))
	}

	for _, file := range []string{"uid_map", "gid_map"} {
		if err := os.WriteFile(fmt.Sprintf("/proc/%d/%s", pid, file), []byte(mapping), 0); err != nil {
			return fmt.Errorf("map the IDs of a user namespace: %w", err)
		}
	}

	return use(fmt.Sprintf("/proc/%d/ns", pid))
}

// Create creates a user namespace whose IDs map to the host IDs in r, and a network namespace that
// belongs to it. It keeps both alive with bind mounts at userPath and netPath.
func (r Range) Create(ctx context.Context, userPath, netPath string) error {
	return withNamespaces(ctx, r.mapping(), func(dir string) error {
		for kind, path := range map[string]string{"user": userPath, "net": netPath} {
			if err := os.WriteFile(path, nil, 0o600); err != nil {
				return err
			}

			if err := unix.Mount(dir+"/"+kind, path, "", unix.MS_BIND, ""); err != nil {
				return fmt.Errorf("pin the %s namespace: %w", kind, err)
			}
		}

		return nil
	}, "--net")
}

// Shift turns a detached mount from open_tree(2) into an idmapped mount. Processes in the user namespace at
// namespacePath then see the files with the same owners that they have on disk.
func Shift(tree int, namespacePath string) error {
	namespace, err := os.Open(namespacePath)
	if err != nil {
		return err
	}
	defer namespace.Close() //nolint:errcheck // read-only

	attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(namespace.Fd())}

	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, &attr); err != nil {
		return fmt.Errorf("the source's file system allows no idmapped mount (%w): use ext4, XFS or Btrfs, or set hostUsers: true", err)
	}

	return nil
}
