package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// A boundary has the files and directories whose content may get into an application. keel compose usually runs
// as root, and the Compose file may be someone else's. The first is the project's directory.
type boundary []string

// check fails unless a file lies within the boundary once all symlinks are resolved. A missing one passes.
func (b boundary) check(key, file string) error {
	resolved, err := resolve(file)
	if errors.Is(err, fs.ErrNotExist) || resolved == os.DevNull {
		return nil
	}

	if err != nil {
		return Finding{Key: key, Text: err.Error()}
	}

	holdsFile := func(allowed string) bool {
		dir, err := resolve(allowed)

		return err == nil && strings.HasPrefix(resolved+"/", strings.TrimSuffix(dir, "/")+"/")
	}

	problem := "is outside the project"

	switch link := escapingLink(file, b[0]); {
	case slices.ContainsFunc(b[1:], holdsFile), holdsFile(b[0]) && link == "":
		return nil
	case holdsFile(b[0]):
		problem = "is reached through the symlink " + link + ", which a jail may have planted"
	case resolved != file && rootfs.Within(file, b[0]):
		problem += ", behind the symlink " + file + ", which a jail may have planted"
	}

	return Finding{
		Key:  key,
		Text: fmt.Sprintf("%s %s: if the application may read it, pass --allow-file %[1]s", resolved, problem),
	}
}

// checkNamed is check for files that the operator has named, which may lie anywhere. It checks only those behind a
// symlink that a jail could have planted: in a subdirectory of the project, or in a directory that a jail has mounted.
func (b boundary) checkNamed(key string, files []string) error {
	for _, file := range files {
		if !filepath.IsAbs(file) {
			dir, err := os.Getwd()
			if err != nil {
				return err
			}

			file = realPath(dir) + "/" + file
		}

		link := escapingLink(file, b[0])
		if link == "" {
			continue
		}

		if rootfs.Within(link, realPath(b[0])) || permission.WritableAbove(link, nil) != "" {
			if err := b.check(key, file); err != nil {
				return err
			}
		}
	}

	return nil
}

// isPlainlyOutside reports whether a path leaves a project as it is written, and not through a symlink.
func isPlainlyOutside(file, project string) bool {
	passesProject := slices.Contains(rootfs.Follow(file).Entries, realPath(project))

	return filepath.IsAbs(file) && !passesProject && escapingLink(file, project) == ""
}

// resolve follows symlinks before it cleans a path, as the kernel does.
func resolve(file string) (string, error) {
	if filepath.IsAbs(file) {
		return filepath.EvalSymlinks(file)
	}

	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}

	return filepath.EvalSymlinks(dir + "/" + file)
}
