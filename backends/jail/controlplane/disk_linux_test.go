package controlplane

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

func TestFullFileSystem(t *testing.T) {
	parts.Need(t, "root")
	dir := t.TempDir()
	must.Do(syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=128k,mode=700"))
	t.Cleanup(func() { must.Do(syscall.Unmount(dir, syscall.MNT_DETACH)) })
	f, stored := start(t, func(s *settings) { s.StateDir = dir }), -1
	var err error
	for ; err == nil; stored++ {
		err = f.put(fmt.Sprint("app", stored+1))
	}
	if !strings.Contains(err.Error(), "no space left on device") {
		t.Errorf("got %v", err)
	}
	must.Do(syscall.Mount("", dir, "", syscall.MS_REMOUNT, "size=4m"))
	if got := len(f.jails()); got != stored || stored == 0 {
		t.Errorf("the store has %d jails, and %d were acknowledged", got, stored)
	}
	must.Do(f.put("later"))
}
