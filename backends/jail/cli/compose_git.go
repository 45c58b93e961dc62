package cli

import (
	"context"
	"fmt"
	"io"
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

// A checkout is the Git working tree that contains a project. keel compose update --git-pull updates it as root.
type checkout struct {
	dir     string // any directory in the working tree, which must have passed the custody's check
	custody permission.Custody
	stderr  io.Writer
}

// pull does what git pull --ff-only does. It refuses if a jail or another user can write to the repository, or to a
// place where Git would write. They could otherwise make Git run a command, or write through a symlink.
func (c checkout) pull(ctx context.Context) error {
	// This command reads the repository's configuration, but runs nothing that the configuration names.
	out, err := c.git(ctx, "rev-parse", "--path-format=absolute", "--show-toplevel", "--git-dir", "--git-common-dir")
	if err != nil {
		return err
	}

	dirs := strings.Split(strings.TrimSuffix(out, "\n"), "\n")
	top := dirs[0]

	for _, dir := range slices.Compact(append([]string{top + "/.git"}, dirs[1:]...)) {
		if err := c.custody.CheckRepository(dir); err != nil {
			return err
		}
	}

	if _, err := c.git(ctx, "fetch", "--quiet", "--no-recurse-submodules"); err != nil {
		return err
	}

	out, err = c.git(ctx, "diff-tree", "-r", "-z", "--name-only", "--no-renames", "--no-relative", "HEAD", "@{upstream}")
	if err != nil {
		return err
	}

	for name := range strings.SplitSeq(out, "\x00") {
		if err := c.custody.Check(path.Join(top, name)); err != nil {
			return fmt.Errorf("the new commits change %s, so pull them by hand: %w", name, err)
		}
	}

	_, err = c.git(ctx, "merge", "--quiet", "--ff-only", "@{upstream}")

	return err
}

// git runs a Git command, and returns its standard output. Hooks are turned off, because core.hooksPath often names a
// directory of the working tree, which every committer can change.
func (c checkout) git(ctx context.Context, args ...string) (string, error) {
	argv := []string{"git", "-C", c.dir, "-c", "core.hooksPath=" + os.DevNull, "-c", "submodule.recurse=false", "-c", "gc.autoDetach=false"}
	cmd := command.Cmd{Argv: append(argv, args...), Env: append(os.Environ(), "GIT_TERMINAL_PROMPT=0")}

	ctx, cancel := context.WithTimeout(ctx, gitTimeout)
	defer cancel()

	var out strings.Builder

	// Git's messages stay out of the error, which keel status shows, because they may quote a URL with a token.
	status, err := command.Exec{}.Attach(ctx, cmd, command.Streams{Out: &out, Err: c.stderr})
	if err == nil && status != 0 {
		err = fmt.Errorf("git %s has exited with status %d: run git pull --ff-only in %s to see why", args[0], status, c.dir)
	}

	return out.String(), err
}
