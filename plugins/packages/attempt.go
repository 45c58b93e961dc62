package packages

import (
	"context"
	"strings"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// attempts has a file for each package whose installation did not succeed yet, with its
// version. It is for package managers that do not know that themselves.
const attempts = "/var/cache/keel/packages/"

// attempt makes a change to one package. Until an installation succeeds, begun returns its
// version, also after a kill.
func attempt(ctx context.Context, c handler.Call, change Change, do func(context.Context, handler.Call, Change) error) error {
	file := attempts + change.Name
	if change.Action == Install {
		if _, err := c.Tree.Put(ctx, file, strings.NewReader(change.Version), host.Attr{Fresh: 0o600, Parents: 0o755}); err != nil {
			return err
		}
	}
	if err := do(ctx, c, change); err != nil {
		return err
	}
	_, err := c.Tree.Remove(file)
	return err
}

// begun returns the version of a package whose installation did not succeed yet, or "".
func begun(files *host.View, name string) (version string, err error) {
	text, err := files.Read(attempts+name, 1<<10)
	if host.IsMissing(err) {
		return "", nil
	}
	return string(text), err
}
