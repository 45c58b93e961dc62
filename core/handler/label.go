package handler

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
)

// labels returns a function that looks up the SELinux label of a new file, which is ""
// on a machine without SELinux. If the machine has no matchpathcon, it reports that
// once for each Ensure.
func (t *target) labels(ctx context.Context) func(path string, mode fs.FileMode) (string, error) {
	reported := false
	return func(path string, mode fs.FileMode) (string, error) {
		_, err := t.host.tree.Stat("/sys/fs/selinux/enforce")
		if host.IsMissing(err) {
			return "", nil
		}
		if err != nil {
			return "", err
		}

		kind := "file"
		if mode.IsDir() {
			kind = "dir"
		}

		out, err := t.host.cache.Run(ctx, command.Cmd{
			Argv:  []string{"matchpathcon", "-n", "-m", kind, path},
			Query: true,
		})

		label := strings.TrimSpace(string(out))
		switch {
		case errors.Is(err, fs.ErrNotExist):
			if !reported {
				t.spec.Note(path +
					" gets the SELinux label of its directory because matchpathcon is not installed: run restorecon on it if a service cannot read it")
			}

			reported = true
			return "", nil
		case err != nil:
			return "", fmt.Errorf("look up its SELinux label: %w", err)
		case label == "<<none>>":
			return "", nil
		}

		return label, nil
	}
}
