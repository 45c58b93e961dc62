package packages

import (
	"context"
	"fmt"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// attempts is the directory that holds a marker file for each unfinished installation. It is used for the package
// managers that do not track this themselves.
const attempts = "/var/cache/keel/packages/"

// An attemptRecord is the content of the marker file that Keel writes before it installs a package. See the function
// attempt.
type attemptRecord struct {
	Version string `json:"version"` // the requested version of the package
}

// recordFormat returns the format of this package's state files: the markers of unfinished installations, and the
// record of the last refresh of the package lists.
func recordFormat() statefile.Format {
	return statefile.Format{Version: 1}
}

// attempt makes a change by calling the given function. For an installation, it first writes a marker file for each
// package. It removes the markers only after the function succeeds, so that a later run can detect an installation that
// failed or was killed.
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

// unfinishedVersion returns the version in a package's marker file, or "" if the package has no unfinished
// installation.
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
