package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"regexp"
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
	top      string   // the directory that contains .git
	projects []string // the directories of the applications below top
	custody  permission.Custody
	stderr   io.Writer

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
	if err := c.checkRepository(ctx); err != nil {
		return err
	}

	out, err := c.git(ctx, "ls-tree", "-r", "-z", "--name-only", "HEAD")
	if err != nil {
		return err
	}

	tracked := splitAtNUL(out)

	if err := c.checkConfig(ctx, tracked); err != nil {
		return err
	}

	if _, err := c.git(ctx, "fetch", "--quiet", "--no-recurse-submodules"); err != nil {
		return err
	}

	changes, err := c.git(ctx, "diff-tree", "-r", "-z", "--raw", "--no-renames", "HEAD", "@{upstream}", "--")
	if err != nil {
		return err
	}

	if err := c.checkChanges(changes, tracked); err != nil {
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

// checkRepository returns an error if a jail or another user can write to the repository, or to one from which it
// borrows objects. Git trusts the name of an object that it finds there.
func (c checkout) checkRepository(ctx context.Context) error {
	// These commands read the repository's configuration, but run nothing that the configuration names.
	own, err := c.git(ctx, "rev-parse", "--path-format=absolute", "--git-dir", "--git-common-dir")
	if err != nil {
		return err
	}

	counts, err := c.git(ctx, "count-objects", "-v")
	if err != nil {
		return err
	}

	dirs := append([]string{c.top + "/.git"}, strings.Split(strings.TrimSuffix(own, "\n"), "\n")...)

	for line := range strings.SplitSeq(counts, "\n") {
		if dir, isAlternate := strings.CutPrefix(line, "alternate: "); isAlternate {
			dirs = append(dirs, resolveGitPath(c.top, dir))
		}
	}

	for _, dir := range slices.Compact(dirs) {
		if err := c.custody.CheckRepository(dir); err != nil {
			return err
		}
	}

	return nil
}

// commandKeys matches the keys of Git's configuration whose value a fetch or a merge may run.
const commandKeys = `^(filter\..*\.(smudge|clean|process)|credential\.(.*\.)?helper|remote\..*\.uploadpack|` +
	`gpg\.(.*\.)?program|core\.(sshcommand|askpass|gitproxy|alternaterefscommand))$`

// checkConfig returns an error if Git's configuration includes or runs a file that a commit, a jail or another user can
// change.
func (c checkout) checkConfig(ctx context.Context, tracked []string) error {
	out, err := c.git(ctx, "config", "--list", "--show-origin", "-z")
	if err != nil {
		return err
	}

	commandKey := regexp.MustCompile(commandKeys)

	// Each setting is "file:PATH" and "KEY\nVALUE". See git-config(1).
	for setting := range slices.Chunk(splitAtNUL(out), 2) {
		key, value, _ := strings.Cut(setting[len(setting)-1], "\n")
		origin := resolveGitPath(c.top, strings.TrimPrefix(setting[0], "file:"))

		var files []string

		switch {
		case strings.HasPrefix(key, "include") && strings.HasSuffix(key, ".path"):
			files = []string{resolveGitPath(path.Dir(origin), value)}
		case commandKey.MatchString(key):
			files = c.scriptsIn(value, tracked)
		}

		for _, file := range files {
			if target := rootfs.Follow(file).Target; rootfs.Within(target, c.top) && !permission.IsInRepository(target) {
				return fmt.Errorf("%s names %s, through which a commit could make Git run any command as root: "+
					"remove the setting %s from that file, or name a copy outside the checkout", origin, file, key)
			}

			if err := c.custody.Check(file); err != nil {
				return err
			}
		}
	}

	return nil
}

// scriptsIn returns the absolute paths of the files that a shell command may run: its program, if that is given as a
// path, and any of the tracked files that it mentions.
func (c checkout) scriptsIn(command string, tracked []string) (files []string) {
	words := strings.FieldsFunc(command, func(r rune) bool { return strings.ContainsRune(" \t\n\"'`!;&|<>()=", r) })

	for i, word := range words {
		// The word may follow a substitution, as in $(git rev-parse --show-toplevel)/decrypt.sh.
		name := strings.TrimPrefix(path.Clean(strings.TrimPrefix(word, c.top)), "/")

		switch {
		case slices.Contains(tracked, name):
			files = append(files, path.Join(c.top, name))
		case i == 0 && strings.Contains(word, "/") && !strings.Contains(word, "$"):
			files = append(files, resolveGitPath(c.top, word))
		}
	}

	return files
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
func (c checkout) checkChanges(changes string, tracked []string) error {
	// The repository has no say in an application of which it has no file.
	foreign := slices.DeleteFunc(slices.Clone(c.projects), func(dir string) bool {
		return slices.ContainsFunc(tracked, func(name string) bool { return rootfs.Within(path.Join(c.top, name), dir) })
	})

	for change := range slices.Chunk(splitAtNUL(changes), 2) {
		name := change[len(change)-1]

		if rootfs.CoveredBy(path.Join(c.top, name), foreign) {
			return fmt.Errorf("the new commits add %s to the project of another application: "+
				"review them, and run git pull --ff-only in %s", name, c.top)
		}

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
	argv := []string{
		"git", "-C", c.top,
		"-c", "core.hooksPath=" + os.DevNull,
		"-c", "core.fsmonitor=",
		"-c", "core.quotePath=false",
		"-c", "submodule.recurse=false",
		"-c", "gc.autoDetach=false",
	}
	cmd := command.Cmd{Argv: append(argv, args...), Env: append(os.Environ(), "GIT_TERMINAL_PROMPT=0")}

	ctx, cancel := context.WithTimeout(ctx, gitTimeout)
	defer cancel()

	var out strings.Builder

	// Git's messages stay out of the error, which keel status shows, because they may quote a URL with a token.
	status, err := command.Exec{}.Attach(ctx, cmd, command.Streams{Out: &out, Err: c.stderr})
	if err == nil && status != 0 {
		err = fmt.Errorf("git %s has exited with status %d in %s: see its message in the output of the update, "+
			"which a timer writes to the journal", args[0], status, c.top)
	}

	return out.String(), err
}
