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
	"github.com/tlspu/keel/core/command"
)

// gitTimeout is the time limit for one Git command, such as a fetch.
const gitTimeout = 10 * time.Minute

// symlinkMode is the mode of a symlink in a Git tree.
const symlinkMode = "120000"

// A checkout is the Git working tree that contains a project. keel compose update --git-pull updates it as root.
type checkout struct {
	top     string // the directory that contains .git
	custody permission.Custody
	stderr  io.Writer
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

	if _, err := c.git(ctx, "fetch", "--quiet", "--no-recurse-submodules"); err != nil {
		return err
	}

	if err := c.checkNewCommits(ctx); err != nil {
		return err
	}

	_, err = c.git(ctx, "merge", "--quiet", "--ff-only", "@{upstream}")

	return err
}

// checkNewCommits returns an error if the fetched commits must not reach the working tree without an operator.
func (c checkout) checkNewCommits(ctx context.Context) error {
	out, err := c.git(ctx, "diff-tree", "-r", "-z", "--raw", "--no-renames", "HEAD", "@{upstream}")
	if err != nil {
		return err
	}

	// Each change is ":OLDMODE NEWMODE OLDHASH NEWHASH STATUS" and a path. See git-diff-tree(1).
	fields := strings.FieldsFunc(out, func(r rune) bool { return r == 0 })

	for change := range slices.Chunk(fields, 2) {
		name := change[len(change)-1]

		// Refusing the release would be too late, because a jail that restarts would also follow the symlink.
		if strings.Contains(change[0], " "+symlinkMode+" ") {
			return fmt.Errorf("the new commits make %s a symlink, which could redirect a mount to any file of the host: "+
				"review them, and run git pull --ff-only in %s", name, c.top)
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
		err = fmt.Errorf("git %s has exited with status %d: run git pull --ff-only in %s to see why", args[0], status, c.top)
	}

	return out.String(), err
}
