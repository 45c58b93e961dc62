package rootfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	securejoin "github.com/cyphar/filepath-securejoin"

	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/host"
)

// resolve follows the symlinks in a path, as a process would that is confined to the given root directory. The result
// is an absolute path inside that root.
func resolve(root, name string) (string, error) {
	full, err := securejoin.SecureJoin(root, name)

	return path.Join("/", strings.TrimPrefix(full, root)), err
}

// resolveAll calls resolve for each name, and omits the names that cannot be resolved.
func resolveAll(root string, names []string) (paths []string) {
	for _, name := range names {
		if resolved, err := resolve(root, name); err == nil {
			paths = append(paths, resolved)
		}
	}

	return paths
}

func isBelowAny(name string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return strings.HasPrefix(name+"/", dir+"/") })
}

// IsDirectory reports whether the given path resolves to a directory inside the image. It returns false after any
// error.
func IsDirectory(image, name string) bool {
	resolved, err := resolve(image, name)
	if err != nil {
		return false
	}

	info, err := os.Lstat(image + resolved)

	return err == nil && info.IsDir()
}

// FindProgram returns an error unless the image contains an executable file for the given program. A bare name is
// looked up in the environment's PATH, and a relative path starts at workDir. The mounted argument lists the jail's
// mount points. A program that could be at or below one of them is accepted, because the mount may provide the file.
func FindProgram(image, program, workDir string, env, mounted []string) error {
	mounted = resolveAll(image, mounted)

	dirs := []string{""}
	if !strings.Contains(program, "/") {
		dirs = searchPath(env)
	}

	for _, dir := range dirs {
		candidate := path.Join(dir, program)
		if !path.IsAbs(candidate) {
			candidate = path.Join("/", workDir, candidate)
		}

		resolved, err := resolve(image, candidate)
		if err != nil {
			continue
		}

		if isBelowAny(resolved, mounted) {
			return nil
		}

		info, err := os.Lstat(image + resolved)
		if err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o111 != 0 {
			return nil
		}
	}

	return fmt.Errorf("the image has no program %s", program)
}

func searchPath(env []string) []string {
	for _, pair := range env {
		if value, ok := strings.CutPrefix(pair, "PATH="); ok {
			return strings.Split(value, ":")
		}
	}

	return nil
}

// FindChanged compares a directory of a jail's root with the image that the root was created from. It returns the path
// of one regular file that was added or changed, or "" if there is none. A file is changed if its size or modification
// time differs. FindChanged ignores empty files, and everything at or below the paths in the skip argument. Processes
// may be running in the root.
func FindChanged(ctx context.Context, root, image, dir string, skip []string) (changed string, err error) {
	files, err := os.OpenRoot(root)
	if err != nil {
		return "", err
	}
	defer files.Close() //nolint:errcheck // read-only

	start, err := resolve(root, dir)
	if err != nil {
		return "", err
	}

	skip = resolveAll(root, skip)

	err = volumefs.WalkLive(files, path.Clean("."+start), func(name string, entry fs.DirEntry, err error) error {
		name = path.Join("/", name)

		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case host.IsMissing(err):
			return nil
		case err != nil:
			return err
		case isBelowAny(name, skip) && entry.IsDir():
			return fs.SkipDir
		case isBelowAny(name, skip), !entry.Type().IsRegular():
			return nil
		}

		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}

		if info.Size() == 0 || isFromImage(image, name, info) {
			return nil
		}

		changed = name

		return fs.SkipAll
	})

	return changed, err
}

func isFromImage(image, name string, info fs.FileInfo) bool {
	resolved, err := resolve(image, name)
	if err != nil {
		return false
	}

	original, err := os.Lstat(image + resolved)

	return err == nil && original.Size() == info.Size() && original.ModTime().Equal(info.ModTime())
}
