package packages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// maxUnowned limits the bytes of "no package owns this file" messages that one package manager
// query may cause. Keel keeps only the last 4 KiB of standard error, so more of them could hide a
// real error.
const maxUnowned = 3 << 10

// noOwner matches the package manager messages that are safe to ignore when asking who owns a file:
// "no package owns it", and harmless warnings. dpkg's warning about a missing file list is not
// harmless, because that package's files would look unowned.
var noOwner = regexp.MustCompile(`(?m)^(dpkg-query: no path found matching pattern .*|dpkg-query: warning: parsing file .*\n .*|error: No package owns .*|ERROR: .*: Could not find owner package|(warning|WARNING): .*)$`)

// Unowned returns those of files that belong to no installed package. Only the last component of
// each path may be a symlink.
//
// If it finds such files while an installation is running or was interrupted, it returns an error
// instead, because the package manager may not have registered them yet.
func (h Handler) Unowned(ctx context.Context, req handler.Request, files []string) (unowned []string, err error) {
	if len(files) == 0 {
		return nil, nil
	}

	m, err := h.manager(req, "")
	if err != nil {
		return nil, err
	}

	changing := holder(req.Files, m) // check before the query; a run that starts later did not create these files
	state, err := m.Installed(ctx, req, "")
	if err != nil { // with a lost database, every file would look unowned
		return nil, err
	}

	for _, file := range files {
		if strings.ContainsFunc(file, func(r rune) bool { return r < ' ' }) {
			return nil, fmt.Errorf("cannot query the package manager for the file %q: rename or remove it by hand",
				file)
		}
	}

	for len(files) > 0 {
		var batch []string
		batch, files = cutBatch(files)

		owned, err := m.Owned(ctx, req, batch)
		if err != nil {
			return nil, err
		}

		for _, file := range batch {
			if !slices.Contains(owned, file) {
				unowned = append(unowned, file)
			}
		}
	}

	switch {
	case len(unowned) == 0:
		return nil, nil
	case changing != "":
		return nil, fmt.Errorf("packages are changing, so %s may belong to one of them: wait for %s", unowned[0], changing)
	case state.Interrupted != "":
		return nil, fmt.Errorf("%s, so %s may belong to a package: "+
			"complete the interrupted installation first", state.Interrupted, unowned[0])
	}

	return unowned, nil
}

// cutBatch splits off as many files as one ownership query can take. The package manager prints a message to standard
// error for each path that it does not know. Keel keeps only the end of that output, so the batch must be small enough
// that these messages cannot push out a real error.
func cutBatch(files []string) (batch, rest []string) {
	const messageSize = 50 // bytes of one message, without the path

	count := 0
	size := 0
	for count < len(files) && size < maxUnowned {
		for _, name := range aliases(files[count]) {
			size += len(name) + messageSize
		}
		count++
	}

	return files[:count], files[count:]
}

// Owned returns the files that belong to a package, according to dpkg. dpkg knows a file only by the path in its
// package, which can be /lib/x for /usr/lib/x, so Owned queries both paths.
func (apt) Owned(ctx context.Context, req handler.Request, files []string) (owned []string, err error) {
	literal := strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`)
	const itself = "/usr/bin/dpkg"

	argv := []string{"dpkg-query", "-S", itself}
	for _, file := range files {
		for _, name := range aliases(file) {
			argv = append(argv, literal.Replace(name))
		}
	}

	out, err := queryOwners(ctx, req, argv...)
	if err != nil {
		return nil, err
	}

	known := map[string]bool{}
	for line := range strings.Lines(out) {
		if _, file, ok := strings.Cut(strings.TrimSuffix(line, "\n"), ": /"); ok {
			known["/"+file] = true
		}
	}

	if !known[itself] {
		return nil, corruptDatabase("dpkg")
	}

	return anyOf(files, known), nil
}

// aliases returns the paths under which a package may list a file. On systems where /lib is a symlink to /usr/lib, the
// file /usr/lib/x may be listed as /lib/x.
func aliases(file string) []string {
	if short, ok := strings.CutPrefix(file, "/usr/"); ok {
		return []string{file, "/" + short}
	}
	return []string{file}
}

// anyOf returns the files that are in the known set under any of their paths, such as /lib/x for /usr/lib/x.
func anyOf(files []string, known map[string]bool) (owned []string) {
	for _, file := range files {
		if slices.ContainsFunc(aliases(file), func(name string) bool { return known[name] }) {
			owned = append(owned, file)
		}
	}

	return owned
}

func (dnf) Owned(ctx context.Context, req handler.Request, files []string) ([]string, error) {
	return rpmOwned(ctx, req, files)
}

func (zypper) Owned(ctx context.Context, req handler.Request, files []string) ([]string, error) {
	return rpmOwned(ctx, req, files)
}

// rpmOwned returns the files that belong to a package, according to rpm. rpm prints a message for each file that
// belongs to no package.
func rpmOwned(ctx context.Context, req handler.Request, files []string) ([]string, error) {
	out, err := query(ctx, req, append([]string{"rpm", "-qf", "--qf", `%{NAME}\n`}, files...)...)
	owned := slices.DeleteFunc(slices.Clone(files), func(file string) bool {
		return strings.Contains("\n"+out, "\nfile "+file+" is not owned by any package\n")
	})

	// rpm's exit status is the number of files without an owner, so that status is not a failure.
	unowned := len(files) - len(owned)
	if unowned > 0 && exited(err, unowned) && !strings.Contains(err.Error(), "error: ") {
		err = nil
	}

	return owned, err
}

// Owned returns the files that belong to a package, according to pacman.
func (pacman) Owned(ctx context.Context, req handler.Request, files []string) ([]string, error) {
	return ownedBy(ctx, req, files, append([]string{"pacman", "-Qo"}, files...)...)
}

// Owned returns the files that belong to a package, according to apk. Like dpkg, apk knows a file only by the path in
// its package, so Owned queries all aliases.
func (apk) Owned(ctx context.Context, req handler.Request, files []string) ([]string, error) {
	argv := []string{"apk", "info", "--who-owns"}
	for _, file := range files {
		argv = append(argv, aliases(file)...)
	}

	return ownedBy(ctx, req, files, argv...)
}

// ownedBy runs a query that prints "FILE is owned by PACKAGE" for each known file, and returns the files that have an
// owner.
func ownedBy(ctx context.Context, req handler.Request, files []string, argv ...string) ([]string, error) {
	out, err := queryOwners(ctx, req, argv...)
	if err != nil {
		return nil, err
	}

	known := map[string]bool{}
	for line := range strings.Lines(out) {
		if file, _, ok := strings.Cut(line, " is owned by "); ok {
			known[file] = true
		}
	}

	return anyOf(files, known), nil
}

// queryOwners runs an ownership query, and ignores the failure that merely reports files without an owner. It returns
// any other error, because the package manager may then not know all files of its packages.
func queryOwners(ctx context.Context, req handler.Request, argv ...string) (string, error) {
	out, err := query(ctx, req, argv...)
	if exit, ok := errors.AsType[*command.ExitError](err); ok && exit.Stderr != "" {
		unexpected := strings.TrimSpace(noOwner.ReplaceAllString(exit.Stderr, ""))
		other, _, _ := strings.Cut(unexpected, "\n")
		if other == "" {
			return out, nil
		}

		err = fmt.Errorf("query %s for the package that owns a file: %s", argv[0], other)
	}

	return out, err
}
