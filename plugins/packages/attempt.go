package packages

import (
	"context"
	"strings"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// attempts holds one marker file per unfinished installation, for package managers that
// do not track this themselves.
const attempts = "/var/cache/keel/packages/"

// attempt makes a change. It keeps a marker until an installation succeeds, so that
// a kill is detected.
func attempt(
	ctx context.Context,
	c handler.Call,
	change Change,
	do func(context.Context, handler.Call, Change) error,
) error {
	if change.Action == Install {
		for _, item := range change.Items {
			_, err := c.Tree.Put(
				ctx,
				attempts+item.Name,
				strings.NewReader(item.Version),
				host.Attr{Fresh: 0o600, Parents: 0o755},
			)
			if err != nil {
				return err
			}
		}
	}

	if err := do(ctx, c, change); err != nil {
		return err
	}

	for _, item := range change.Items {
		if _, err := c.Tree.Remove(attempts + item.Name); err != nil {
			return err
		}
	}

	return nil
}

// unfinishedVersion returns the version of a package whose installation did not succeed yet, or "".
func unfinishedVersion(files *host.View, name string) (version string, err error) {
	text, err := files.Read(attempts+name, 1<<10)
	if host.IsMissing(err) {
		return "", nil
	}

	return string(text), err
}
