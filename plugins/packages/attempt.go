package packages

import (
	"context"
	"fmt"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// attempts holds one marker file per unfinished installation, for package managers that
// do not track this themselves.
const attempts = "/var/cache/keel/packages/"

// attemptRecord is the content of a file in attempts.
type attemptRecord struct {
	Version string `json:"version"` // of the package, as it was requested
}

// recordFormat returns the format of the files in attempts, and of listsFile.
func recordFormat() statefile.Format {
	return statefile.Format{Version: 1}
}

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
			record := attemptRecord{Version: item.Version}

			err := recordFormat().Save(ctx, c.Tree, attempts+item.Name, record, host.Attr{Parents: 0o755})
			if err != nil {
				return err
			}
		}
	}

	if err := do(ctx, c, change); err != nil {
		return err
	}

	for _, item := range change.Items {
		if err := recordFormat().Remove(c.Tree, attempts+item.Name); err != nil {
			return err
		}
	}

	return nil
}

// unfinishedVersion returns the version of a package whose installation did not succeed yet, or "".
func unfinishedVersion(files *host.View, name string) (version string, err error) {
	var record attemptRecord

	err = recordFormat().Load(files, attempts+name, &record)
	switch {
	case statefile.IsMissing(err):
		return "", nil
	case statefile.IsCorrupt(err):
		return "", fmt.Errorf("%w: reinstall the package, then remove that file", err)
	default:
		return record.Version, err
	}
}
