package memory_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/backends/jail/driver/supervisor"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/must"
)

func disk(t *testing.T) (d memory.Disk, dir string) {
	t.Helper()
	dir = t.TempDir()
	runs := filepath.Join(dir, "run")
	must.NoError(t, os.Mkdir(runs, 0o700))
	files, err := host.OpenTree(dir)
	must.NoError(t, err)
	output, err := supervisor.Open(t.Context(), runs)
	must.NoError(t, err)
	t.Cleanup(func() { must.NoError(t, errors.Join(files.Close(), output.Close())) })
	return memory.Disk{Files: files, Dir: dir, Pool: "tank", Runs: output}, dir
}

func TestOpen_findsWhatWasThere(t *testing.T) {
	disk, _ := disk(t)
	m, err := memory.Open(disk, time.Now)
	must.NoError(t, err)
	d := m.Driver()
	must.NoError(t, m.AddImage(t.Context(), "tank/base"))
	must.NoError(t, d.Datasets.Clone(t.Context(), "tank/base", "tank/web", 0))
	must.NoError(t, d.Datasets.Create(t.Context(), "tank/v", 5, nil))
	must.NoError(t, d.Mounts.Mount(t.Context(), "/tank/v", "/tank/web", "/v", false))
	must.NoError(t, d.Jails.Create(t.Context(), driver.Config{Name: "web", Root: "/tank/web"}))
	must.NoError(t, d.Jails.Start(t.Context(), "web", driver.Command{}))
	must.NoError(t, m.MarkExited(t.Context(), "web", 3))
	again, err := memory.Open(disk, time.Now)
	must.NoError(t, err)
	if diff := cmp.Diff(m.Contents(), again.Contents()); diff != "" || len(again.Contents()) != 5 {
		t.Errorf("%s\n%v", diff, again.Contents())
	}
	list, err := again.Driver().Jails.List(t.Context())
	if err != nil || list["web"].Exit == nil || *list["web"].Exit != 3 || again.Starts("web") != 1 || again.Serial("tank/web") != 2 {
		t.Errorf("%+v, %v", list, err)
	}
}

func TestOpen_damaged(t *testing.T) {
	disk, dir := disk(t)
	for _, text := range []string{"", "{"} {
		must.NoError(t, os.WriteFile(filepath.Join(dir, "memory.json"), []byte(text), 0o600))
		if _, err := memory.Open(disk, time.Now); err == nil || !strings.Contains(err.Error(), "remove the file to start with an empty simulated host") {
			t.Errorf("%q: got %v", text, err)
		}
	}
	must.NoError(t, os.Remove(filepath.Join(dir, "memory.json")))
	m, err := memory.Open(disk, time.Now)
	must.NoError(t, err)
	must.NoError(t, os.Mkdir(filepath.Join(dir, "memory.json"), 0o700))
	if err := m.AddImage(t.Context(), "x"); err == nil || !strings.Contains(err.Error(), "save the simulated host") {
		t.Errorf("got %v", err)
	}
}

// Another process crashes commands and creates images, both before and after the agent starts.
func TestDisk_events(t *testing.T) {
	disk, _ := disk(t)
	now := time.Unix(1_800_000_000, 0)
	open := func() *memory.Simulator {
		t.Helper()
		m, err := memory.Open(disk, func() time.Time { return now })
		must.NoError(t, err)
		return m
	}
	must.NoError(t, disk.Image("base/x"))
	if err := disk.Image("x"); err == nil || err.Error() != `image "x" must begin with base/, such as base/15.0-web` {
		t.Errorf("got %v", err)
	}
	m := open()
	d := m.Driver()
	must.NoError(t, d.Datasets.Clone(t.Context(), "tank/keel/base/x", "tank/web", 0))
	must.NoError(t, d.Jails.Create(t.Context(), driver.Config{Name: "keel-web", Root: "/tank/web"}))
	if err := disk.Crash("db"); !errors.Is(err, driver.ErrNotFound) || !strings.HasSuffix(err.Error(), "has the jails [web]") {
		t.Errorf("got %v", err)
	}
	if err := disk.Crash("web"); err == nil || !strings.Contains(err.Error(), "crash web: its command is not running") {
		t.Errorf("got %v", err)
	}
	ended := func(want int) {
		t.Helper()
		list, err := m.Driver().Jails.List(t.Context())
		must.NoError(t, err)
		if j := list["keel-web"]; j.Alive || j.Exit == nil || *j.Exit != want {
			t.Errorf("got %+v, want exit status %d", j, want)
		}
	}
	must.NoError(t, d.Jails.Start(t.Context(), "keel-web", driver.Command{Argv: []string{"/sbin/web"}}))
	must.NoError(t, disk.Crash("web"))
	ended(1)
	m = open()
	ended(1)
	must.NoError(t, m.Driver().Jails.Start(t.Context(), "keel-web", driver.Command{Argv: []string{"/exit", "3", "after", "5s"}}))
	now = now.Add(4999 * time.Millisecond)
	m = open()
	if list, err := m.Driver().Jails.List(t.Context()); err != nil || !list["keel-web"].Alive {
		t.Errorf("before its time: %+v, %v", list, err)
	}
	now = now.Add(time.Millisecond)
	ended(3)
	var out bytes.Buffer
	must.NoError(t, disk.Runs.CopyOutput(t.Context(), "keel-web", &out, supervisor.Selection{Tail: -1}))
	const want = `memory driver: /sbin/web was started, as a simulation
memory driver: it crashed with status 1
memory driver: /exit 3 after 5s was started, as a simulation
memory driver: it exited with status 3
`
	if diff := cmp.Diff(want, out.String()); diff != "" {
		t.Error(diff)
	}
}

func TestOpen_completesAnInterruptedChangeOfFiles(t *testing.T) {
	const volume = "tank/keel/volumes/data"

	disk, dir := disk(t)
	m, err := memory.Open(disk, time.Now)
	must.NoError(t, err)

	datasets := m.Driver().Datasets
	must.NoError(t, datasets.Create(t.Context(), volume, 0, func(dir string) error { return os.Mkdir(dir+"/new", 0o700) }))

	// The state was saved, and the old content is still in place. Other content was never saved.
	path := datasets.Path(volume)
	unsaved := fmt.Sprint(dir, "/memory/content/", m.Serial(volume)+1)

	must.NoError(t, os.Rename(path, fmt.Sprint(dir, "/memory/content/", m.Serial(volume))))
	must.NoError(t, errors.Join(os.MkdirAll(path+"/old", 0o700), os.MkdirAll(unsaved+"/dir", 0o700)))

	_, err = memory.Open(disk, time.Now)
	must.NoError(t, err)

	if files, _ := filepath.Glob(dir + "/memory/*/*/*"); !slices.Equal(files, []string{path + "/new"}) {
		t.Errorf("got %v", files)
	}
}
