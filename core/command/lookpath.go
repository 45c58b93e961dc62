package command

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// maxLinks is the maximum number of symlinks in a path, as in the kernel.
const maxLinks = 40

// searchPath returns the PATH for a command: the last one in its environment.
func searchPath(env []string) string {
	path := ""
	for _, e := range env {
		if value, ok := strings.CutPrefix(e, "PATH="); ok {
			path = value
		}
	}

	return path
}

// lookPath finds the program name in the absolute directories of path, a PATH value, as seen from a
// chroot at root. An empty root means the current one. A name with a slash is used without a
// search. The error wraps fs.ErrNotExist only if the program is certainly missing.
func lookPath(root, name, path string) (string, error) {
	if strings.Contains(name, "/") {
		if root == "" {
			return name, nil
		}

		_, err := statIn(root, name)
		return name, err
	}

	var unknown error
	for _, dir := range filepath.SplitList(path) {
		if !filepath.IsAbs(dir) {
			continue
		}

		file := filepath.Join(dir, name)
		info, err := statIn(root, file)
		missing := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)

		switch {
		case err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0:
			return file, nil
		case err != nil && !missing && unknown == nil:
			unknown = err
		}
	}

	if unknown != nil {
		return "", fmt.Errorf("find command %s: %w", name, unknown)
	}

	return "", fmt.Errorf("there is no command %s in %s: %w", name, path, fs.ErrNotExist)
}

// statIn is os.Stat for an absolute path within root. It resolves symlinks as a chroot would, so that they cannot lead
// out of root.
func statIn(root, name string) (fs.FileInfo, error) {
	if root == "" {
		return os.Stat(name)
	}

	at := "/"
	links := 0
	for todo := strings.Split(name, "/"); len(todo) > 0; {
		next := filepath.Join(at, todo[0])
		todo = todo[1:]

		if next == "/" {
			at = next // the root itself may be a symlink, such as /proc/PID/root
			continue
		}

		info, err := os.Lstat(filepath.Join(root, next))
		if err != nil {
			return nil, err
		}

		if info.Mode().Type() != fs.ModeSymlink {
			at = next
			continue
		}

		links++
		if links > maxLinks {
			return nil, &fs.PathError{Op: "stat", Path: name, Err: syscall.ELOOP}
		}

		to, err := os.Readlink(filepath.Join(root, next))
		if err != nil {
			return nil, err
		}
		if filepath.IsAbs(to) {
			at = "/"
		}

		todo = append(strings.Split(to, "/"), todo...)
	}

	return os.Stat(filepath.Join(root, at))
}
