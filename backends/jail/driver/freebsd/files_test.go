package freebsd

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
)

func TestFiles_arePrivate(t *testing.T) {
	dir := t.TempDir()
	m := mounts{new(system)}

	err := errors.Join(
		saveState(t.Context(), dir+"/state/file", processSpec{}),
		writeFile(t.Context(), dir+"/written/file", "hunter2"),
		linkFile(dir+"/written/file", dir+"/linked/file"),
		m.storeFile(t.Context(), dir+"/stored", dir, driver.File{Mode: 0o400}),
		os.Mkdir(dir+"/volumes", 0o755),
		m.hideParent(dir+"/volumes/data"),
	)
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"state", "state/file", "written", "written/file", "linked", "stored", "volumes"} {
		if info, err := os.Stat(dir + "/" + name); err != nil || info.Mode()&0o077 != 0 {
			t.Errorf("%s is not private: %v", name, err)
		}
	}
}

func TestIsRuntimeMount_isNoVolumeAndOfNoOtherJail(t *testing.T) {
	m := new(system)

	for mount, want := range map[storage.Mount]bool{
		{Source: "devfs", Target: "/web/dev"}:         true,
		{Source: "/volume", Target: "/web/devices"}:   false,
		{Source: "/volume", Target: "/web/proc"}:      false,
		{Source: driver.Tmpfs, Target: "/web/tmp"}:    true,
		{Source: driver.Tmpfs, Target: "/web2/tmp"}:   false,
		{Source: m.jailDir("a"), Target: "/web/key"}:  true,
		{Source: m.jailDir("a"), Target: "/web2/key"}: false,
	} {
		if got := m.isRuntimeMount(mount, "/web"); got != want {
			t.Errorf("%+v: got %v, want %v", mount, got, want)
		}
	}
}

func TestRemovePlaceholder_removesNoOtherFile(t *testing.T) {
	for _, content := range []string{placeholder, "", "rows", placeholder + "rows"} {
		root := t.TempDir()
		if err := os.WriteFile(root+"/file", []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}

		new(system).removePlaceholder(root, "/file")

		if _, err := os.Stat(root + "/file"); (err != nil) != (content == placeholder) {
			t.Errorf("%q: got %v", content, err)
		}
	}
}

func TestEnter_runsNothingOutsideTheJail(t *testing.T) {
	file := t.TempDir() + "/command"
	command := driver.Command{Argv: []string{"/missing"}, User: "7:8", Dir: "/missing"}

	if _, err := (jails{new(system)}).prepare(t.Context(), file, jailInfo{id: 3, root: t.TempDir()}, command); err != nil {
		t.Fatal(err)
	}

	err := enter(t.Context(), file, func(p processSpec) error { return fmt.Errorf("no jail %d for %d:%d", p.JailID, p.UID, p.GID) })
	if !strings.Contains(fmt.Sprint(err), "no jail 3 for 7:8") {
		t.Errorf("got %v", err)
	}
}
