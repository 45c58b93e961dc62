// Package rootfs inspects the root file system of a jail or an image, for example to resolve a user name ([LookupUser])
// or find a program ([FindProgram]). It trusts none of the files, and follows no symlink out of the root. It also
// maintains the hosts files of jails ([UpdateHosts]), and compares and resolves host paths ([Lookup]). The main callers
// are the drivers and package manager.
package rootfs

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	securejoin "github.com/cyphar/filepath-securejoin"
	"github.com/moby/sys/user"

	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/host"
)

// These constants limit the size of /etc/passwd and /etc/group. A jail can rewrite both files, and the agent parses
// them for each exec.
const (
	maxAccountFile   = 4 << 20
	maxAccounts      = 20_000
	maxAccountFields = 10 * maxAccounts
)

// LookupUser resolves USER[:GROUP] with /etc/passwd and /etc/group below the given root directory, as container
// runtimes do. Numeric IDs need no entry, and an empty name means the user root.
//
// If one of the volumes is mounted over an account file, LookupUser reads the file from that volume. The targets of the
// volumes must be host paths below the root directory.
func LookupUser(root, name string, volumes ...storage.Mount) (*user.ExecUser, error) {
	var files [2]io.Reader
	for i, path := range []string{"/etc/passwd", "/etc/group"} {
		data, err := readAccountFile(root, path, volumes)
		if err != nil && !host.IsMissing(err) {
			return nil, err
		}

		text := string(data)
		if strings.Count(text, "\n") > maxAccounts || strings.Count(text, ":")+strings.Count(text, ",") > maxAccountFields {
			return nil, fmt.Errorf("the jail's %s has more than %d lines or %d fields: shorten it", path, maxAccounts, maxAccountFields)
		}

		files[i] = strings.NewReader(markMalformedIDs(text, path))
	}

	u, err := user.GetExecUser(name, &user.ExecUser{Home: "/"}, files[0], files[1])
	if err != nil {
		return nil, fmt.Errorf("%w: use an account of the image, or a numeric ID", err)
	}

	// The kernel would truncate an ID such as 4294967296 to 0, which is root. Docker has the same limit.
	for _, id := range append([]int{u.Uid, u.Gid}, u.Sgids...) {
		if id < 0 || id > math.MaxInt32 {
			return nil, fmt.Errorf("user %s has a user or group ID that is not a number from 0 to %d: "+
				"correct the image's /etc/passwd and /etc/group", cmp.Or(name, "root"), math.MaxInt32)
		}
	}

	return u, nil
}

// markMalformedIDs replaces each missing or non-numeric ID in an account file with -1, which LookupUser rejects. The
// user library would read such an ID as 0, which is root.
func markMalformedIDs(content, path string) string {
	// In both files, the IDs follow the name and the password.
	columns := []int{2}
	if path == "/etc/passwd" {
		columns = []int{2, 3}
	}

	var marked strings.Builder

	for line := range strings.Lines(content) {
		fields := strings.Split(strings.TrimSpace(line), ":")

		for _, column := range columns {
			for len(fields) <= column {
				fields = append(fields, "")
			}

			if _, err := strconv.Atoi(fields[column]); err != nil {
				fields[column] = "-1"
			}
		}

		if fields[0] != "" {
			marked.WriteString(strings.Join(fields, ":") + "\n")
		}
	}

	return marked.String()
}

func readAccountFile(root, path string, volumes []storage.Mount) ([]byte, error) {
	file := root + path

	for _, v := range volumes {
		if file == v.Target {
			root, path = filepath.Split(v.Source)
		} else if Within(file, v.Target) {
			root = v.Source
			path = strings.TrimPrefix(file, v.Target)
		}
	}

	view, err := host.OpenView(root)
	if err != nil {
		return nil, err
	}
	defer view.Close() //nolint:errcheck // read-only

	return view.Read(path, maxAccountFile)
}

// CopyDirectory copies the directory at path in a jail's root file system into the host directory
// named by to. It resolves path safely inside root, and calls copyFrom with the resulting host path
// to do the copying. If path does not exist, it only makes owner (USER[:GROUP]) the owner of the
// destination. No process may be running in root.
func CopyDirectory(root, path, to, owner string, copyFrom func(dir string) error) error {
	view, err := host.OpenView(root)
	if err != nil {
		return err
	}
	defer view.Close() //nolint:errcheck // read-only

	from, err := securejoin.SecureJoin(root, path)
	if err != nil {
		return err
	}

	_, err = view.Stat(strings.TrimPrefix(from, root) + "/")
	if errors.Is(err, fs.ErrNotExist) {
		u, err := LookupUser(root, owner)
		if err != nil {
			return err
		}

		return os.Chown(to, u.Uid, u.Gid)
	}

	if err != nil {
		return err
	}

	if err := copyFrom(from); err != nil {
		return fmt.Errorf("copy %s from the image: %w", path, err)
	}

	return nil
}
