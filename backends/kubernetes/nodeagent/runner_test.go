package nodeagent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/test/support/nodetest"
)

// The agent manages what is at the root's path now, such as a disk that was mounted
// late or a replaced image.
func TestAgent_anotherRoot(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.write(t, "b.yaml", strings.Replace(nodetest.Doc("b", "one"), "spec: {", "spec: {services: [b.service], ", 1))
	f.pass(t)
	f.Systemd.Log(t)
	if err := os.Rename(f.Env.Root, f.Env.Root+".old"); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(f.Env.Root, 0o755); err != nil {
		t.Fatal(err)
	}
	f.clock = f.clock.Add(time.Minute)
	f.pass(t)
	if f.content(t, "a") != "one" || f.content(t, "b") != "one" {
		t.Error("the new root is not kept")
	}
	f.Restarts(t, "daemon-reload", "restart b.service")
	if s := f.status(t, "a"); s.LastResult != v1alpha1.Success || !s.Changed || !s.LastRunTime.Time.Equal(f.clock) {
		t.Errorf("status %+v", s)
	}
	if files, err := os.ReadDir(filepath.Join(f.Env.Root, nodeconfig.JournalDir)); err != nil || len(files) > 0 {
		t.Errorf("journals of the new root: %v, %v", files, err)
	}
	if n := strings.Count(f.log.String(), "host root was replaced"); n != 1 {
		t.Errorf("logged %d times:\n%s", n, &f.log)
	}
	f.observations()
	f.later(t, time.Minute)
	if n := f.observations(); n != 0 {
		t.Errorf("%d observations at a root that stayed", n)
	}
}

// A missing root is an error, never a success.
func TestAgent_noRoot(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.pass(t)
	if err := os.Rename(f.Env.Root, f.Env.Root+".old"); err != nil {
		t.Fatal(err)
	}
	f.later(t, pollInterval)
	s := f.status(t, "a")
	if s.LastResult != v1alpha1.Error || !strings.Contains(s.Message, f.Env.Root) || s.RestartPending {
		t.Errorf("status %+v", s)
	}
	f.later(t, 10*time.Minute)
	if _, err := os.Stat(f.Env.Root); err == nil {
		t.Error("the root was made")
	}
	if n := strings.Count(f.log.String(), "failed to open host root"); n != 1 {
		t.Errorf("logged %d times:\n%s", n, &f.log)
	}
	if err := os.Rename(f.Env.Root+".old", f.Env.Root); err != nil {
		t.Fatal(err)
	}
	f.later(t, pollInterval)
	if s := f.status(t, "a"); s.LastResult != v1alpha1.Success {
		t.Errorf("status %+v", s)
	}
}
