package update

import (
	"context"
	"fmt"
	"path"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/host"
)

// mayRunControlPlane reports whether the node is a control-plane node, or the controller has not said whether it is.
func (b *baseline) mayRunControlPlane() bool {
	return b.Node.Observation == nil || len(b.Node.Observation.ControlPlane) > 0
}

// keepUndoneFiles copies the files that an undo is about to remove or replace to
// v1alpha1.UndoneDir. One of them may hold the only usable copy of the key with which the API
// server decrypts Secrets.
func (m *Manager) keepUndoneFiles(ctx context.Context, s *state) error {
	// The host's history is no substitute, because it keeps no copy of a removed file that came
	// from a Secret. Nor is that Secret, which cannot be read without the key.
	w := m.store.watchdog(s.Name)
	dir := path.Join(v1alpha1.UndoneDir, w.Name(), s.Attempt.Revision.ID)

	records, _ := w.Log().Records() // the undo reverts only the readable records, and reports this error

	for _, record := range records {
		if record.File == nil || record.Void || record.IsOwn() {
			continue
		}

		if err := copyIfRegular(ctx, m.host.Tree, record.Path(), path.Join(dir, record.Path())); err != nil {
			return fmt.Errorf("keep a copy of %s: %w", record.Path(), err)
		}
	}

	return nil
}

// copyIfRegular copies a file to a path that only root can read. It does nothing if the source is not a regular file.
func copyIfRegular(ctx context.Context, tree *host.Tree, from, to string) error {
	info, err := tree.Lstat(from)
	if host.IsMissing(err) {
		return nil
	}
	if err != nil || !info.Mode().IsRegular() {
		return err
	}

	file, err := tree.Open(from)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // only read

	_, err = tree.Own().Put(ctx, to, file, host.Attr{Private: true, Parents: 0o700})

	return err
}
