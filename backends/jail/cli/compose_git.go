package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/core/command"
)

// gitTimeout is the time limit for one Git command, such as a fetch.
const gitTimeout = 10 * time.Minute

// The modes of the entries of a Git tree.
const (
	symlinkMode    = "120000"
	fileModePrefix = "100"
)

// A checkout is the Git working tree that contains a project. keel compose update --git-pull updates it as root.
type checkout struct {
	top     string // the directory that contains .git
	custody permission.Custody
	stderr  io.Writer

	beforeMerge func() error // called if new commits change files
}

// topOfCheckout returns the nearest directory at or above dir that contains .git. It does not ask Git, because Git
// also takes committed files named HEAD, config, objects and refs for a repository, and runs what that config names.
func topOfCheckout(dir string) (string, error) {
	for top := dir; ; top = path.Dir(top) {
		if _, err := os.Lstat(path.Join(top, ".git")); !errors.Is(err, fs.ErrNotExist) {
			return top, err
		}

		if top == "/" {
			return "", fmt.Errorf("%s is not in a Git checkout: leave out --git-pull", dir)
		}
	}
}

// pull does what git pull --ff-only does. It refuses if a jail or another user can write to the repository, or to a
// place where Git would write. They could otherwise make Git run a command, or write through a symlink.
func (c checkout) pull(ctx context.Context) error {
	// This command reads the repository's configuration, but runs nothing that the configuration names.
	out, err := c.git(ctx, "rev-parse", "--path-format=absolute", "--git-dir", "--git-common-dir")
	if err != nil {
		return err
	}

	dirs := strings.Split(strings.TrimSuffix(out, "\n"), "\n")

	for _, dir := range slices.Compact(append([]string{c.top + "/.git"}, dirs...)) {
		if err := c.custody.CheckRepository(dir); err != nil {
			return err
		}
	}

	if err := c.checkIncludes(ctx); err != nil {
		return err
	}

	if _, err := c.git(ctx, "fetch", "--quiet", "--no-recurse-submodules"); err != nil {
		return err
	}

	changes, err := c.git(ctx, "diff-tree", "-r", "-z", "--raw", "--no-renames", "HEAD", "@{upstream}")
	if err != nil {
		return err
	}

	if err := c.checkChanges(changes); err != nil {
		return err
	}

	if changes != "" {
		if err := c.beforeMerge(); err != nil {
			return err
		}
	}

	// By default, Git deletes ignored files that are in a commit's way, such as .env or a directory with data.
	_, err = c.git(ctx, "merge", "--quiet", "--ff-only", "--no-overwrite-ignore", "@{upstream}")

	return err
}

// checkIncludes returns an error if Git's configuration includes a file that a commit, a jail or another user can
// change. The configuration names commands, which Git would run as root.
func (c checkout) checkIncludes(ctx context.Context) error {
	out, err := c.git(ctx, "config", "--list", "--show-origin", "-z")
	if err != nil {
		return err
	}

	// Each setting is "file:PATH" and "KEY\nVALUE". See git-config(1).
	for setting := range slices.Chunk(splitAtNUL(out), 2) {
		key, value, _ := strings.Cut(setting[len(setting)-1], "\n")
		if !strings.HasPrefix(key, "include") || !strings.HasSuffix(key, ".path") {
			continue
		}

		origin := resolveGitPath(c.top, strings.TrimPrefix(setting[0], "file:"))
		included := resolveGitPath(path.Dir(origin), value)

		if target := rootfs.Follow(included).Target; rootfs.Within(target, c.top) && !permission.IsInRepository(target) {
			return fmt.Errorf("%s includes %s, through which a commit could make Git run any command as root: "+
				"remove the setting %s from that file", origin, included, key)
		}

		if err := c.custody.Check(included); err != nil {
			return err
		}
	}

	return nil
}

// resolveGitPath returns the absolute path for a path in Git's configuration that is relative to dir.
func resolveGitPath(dir, name string) string {
	if inHome, found := strings.CutPrefix(name, "~/"); found {
		return path.Join(os.Getenv("HOME"), inHome)
	}

	if path.IsAbs(name) {
		return name
	}

	return path.Join(dir, name)
}

func splitAtNUL(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == 0 })
}

// checkChanges returns an error if the fetched commits must not reach the working tree without an operator. Each change
// is ":OLDMODE NEWMODE OLDHASH NEWHASH STATUS" and a path. See git-diff-tree(1).
func (c checkout) checkChanges(changes string) error {
	for change := range slices.Chunk(splitAtNUL(changes), 2) {
		name := change[len(change)-1]

		// Refusing the release would be too late, because a jail that restarts would also follow the symlink.
		if strings.Contains(change[0], " "+symlinkMode+" ") {
			return fmt.Errorf("the new commits make %s a symlink, which could redirect a mount to any file of the host: "+
				"review them, and run git pull --ff-only in %s", name, c.top)
		}

		// Git would remove an empty directory below this one, although a jail has mounted it.
		info, err := os.Lstat(path.Join(c.top, name))
		if err == nil && info.IsDir() && strings.Contains(change[0], " "+fileModePrefix) {
			return fmt.Errorf("the new commits replace the directory %s with a file, which would delete any data in it: "+
				"review them, move the directory away, and run git pull --ff-only in %s", name, c.top)
		}

		if err := c.custody.Check(path.Join(c.top, name)); err != nil {
			return fmt.Errorf("the new commits change %s, so pull them by hand: %w", name, err)
		}
	}

	return nil
}

// git runs a Git command, and returns its standard output. Hooks are turned off, because core.hooksPath often names a
// directory of the working tree, which every committer can change.
func (c checkout) git(ctx context.Context, args ...string) (string, error) {
	argv := []string{"git", "-C", c.top, "-c", "core.hooksPath=" + os.DevNull, "-c", "submodule.recurse=false", "-c", "gc.autoDetach=false"}
	cmd := command.Cmd{Argv: append(argv, args...), Env: append(os.Environ(), "GIT_TERMINAL_PROMPT=0")}

	ctx, cancel := context.WithTimeout(ctx, gitTimeout)
	defer cancel()

	var out strings.Builder

	// Git's messages stay out of the error, which keel status shows, because they may quote a URL with a token.
	status, err := command.Exec{}.Attach(ctx, cmd, command.Streams{Out: &out, Err: c.stderr})
	if err == nil && status != 0 {
		err = fmt.Errorf("git %s has exited with status %d: to see why, run this in %s: "+
			"git fetch && git merge --ff-only --no-overwrite-ignore", args[0], status, c.top)
	}

	return out.String(), err
}
