package linux

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
)

// system holds what the parts of the driver share.
type system struct {
	Options
	cgroups cgroups
	run     command.Exec
}

// New returns the driver, and removes what interrupted operations left behind. Only one agent
// may use the directories at a time.
func New(o Options) (driver.Driver, error) {
	err := errors.Join(os.MkdirAll(o.DataDir, 0o700), os.MkdirAll(o.RunDir+"/jails", 0o700), os.MkdirAll(o.RunDir+"/mounts", 0o700),
		os.RemoveAll(o.DataDir+tmpDir), os.Mkdir(o.DataDir+tmpDir, 0o700))
	if err != nil {
		return driver.Driver{}, err
	}
	// The kernel lists mounts by their real paths.
	if o.DataDir, err = filepath.EvalSymlinks(o.DataDir); err != nil {
		return driver.Driver{}, err
	}
	if strings.ContainsAny(o.DataDir, `,:\`) {
		return driver.Driver{}, fmt.Errorf("overlayfs cannot use %s: choose a path without commas, colons and backslashes", o.DataDir)
	}
	s := &system{Options: o, cgroups: detectCgroups()}
	return driver.Driver{
		OS: "linux", QuotaNotEnforced: "the linux driver does not enforce disk quotas",
		Jails: jails{s}, Datasets: datasets{s}, Mounts: mounts{s}, Network: network{s}, ConfigureCluster: network{s}.configureCluster,
		NewImage: func(image, _ string) string {
			return "run keel image import " + image + " FILE with a tarball of its root file system"
		},
	}, nil
}

// wrap adds the operation and its object to a non-nil error.
func wrap(err *error, op, object string) {
	if *err != nil {
		*err = fmt.Errorf("%s %s: %w", op, object, *err)
	}
}

// readJSON returns driver.ErrNotFound for a missing file.
func readJSON(path string, into any) error {
	data, err := os.ReadFile(path)
	if host.IsMissing(err) {
		return driver.ErrNotFound
	}
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

// writeJSON replaces a private file atomically.
func writeJSON(ctx context.Context, path string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	dir, err := host.OpenTree(filepath.Dir(path))
	if err != nil {
		return err
	}
	_, err = dir.Put(ctx, filepath.Base(path), bytes.NewReader(data), host.Attr{Private: true})
	return errors.Join(err, dir.Close())
}

// waitFor polls done for up to 30 s.
func waitFor(ctx context.Context, what string, done func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for delay := time.Millisecond; ; delay = min(delay+delay/8, 100*time.Millisecond) {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w", what, ctx.Err())
		case <-time.After(delay):
		}
	}
}

// hasType reports whether a path is on a file system with the given magic number.
func hasType(path string, magic int64) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && st.Type == magic
}
