package kubetest

import (
	"os"
	"testing"
)

// Backup stops etcd briefly and copies its data. restore puts the data back: later
// writes are lost, and resourceVersions continue from the old ones. Both processes are
// up when either function returns.
func (s *Server) Backup(t testing.TB) (restore func()) {
	t.Helper()
	copied := s.path("backup")

	stopped := func(do func() error) {
		t.Helper()
		s.stop()

		if err := do(); err != nil {
			t.Fatal(err)
		}

		for _, d := range []*Daemon{s.Etcd, s.API} {
			if err := d.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}

	stopped(func() error { return os.CopyFS(copied, os.DirFS(s.path("etcd"))) })

	return func() {
		t.Helper()

		stopped(func() error {
			if err := os.RemoveAll(s.path("etcd")); err != nil {
				return err
			}
			return os.Rename(copied, s.path("etcd"))
		})
	}
}
