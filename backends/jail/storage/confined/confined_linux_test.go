package confined

import (
	"fmt"
	"io"
	"os"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/parts"
)

func TestSandbox(t *testing.T) {
	parts.Need(t, "root", "mount")

	outside := t.TempDir()

	var box Sandbox
	readable := box.Read(t.TempDir())
	writable := box.Write(t.TempDir())

	privileged := Sandbox{Privileged: true}
	network, _ := os.Readlink("/proc/self/ns/net")

	for _, tt := range []struct {
		box    Sandbox
		script string
		want   bool
	}{
		{box, "cd " + writable + "; touch a /tmp/a; chown 7 a; mknod zero c 1 5; ls " + readable + " >/dev/null", true},
		{box, "head -c 1 " + writable + "/zero", false},
		{box, "touch " + readable + "/a", false},
		{box, "test -w /usr", false},
		{box, "test -e /../" + outside, false},
		{box, "test -e /etc/shadow", false},
		{box, "test -e /etc/ssl/private", false},
		{box, "test -e /proc/self", false},
		{box, "mount -t tmpfs none /tmp", false},
		{privileged, "test $(readlink /proc/self/ns/net) != '" + network + "'", true},
		{privileged, fmt.Sprintf("ls /proc/%d/root/", os.Getpid()), false},
		{privileged, "test -e /proc/sys", false},
	} {
		cmd := command.Cmd{Argv: []string{"sh", "-ec", tt.script}}

		status, err := tt.box.Attach(t.Context(), cmd, command.Streams{Out: io.Discard, Err: io.Discard})
		if err != nil || (status == 0) != tt.want {
			t.Errorf("%s: status %d, %v", tt.script, status, err)
		}
	}

	if _, err := os.Stat("/proc/self/root" + outside); err != nil {
		t.Errorf("the caller is confined too: %v", err)
	}
}

func TestSandbox_keepsOnlyTheCapabilitiesForFiles(t *testing.T) {
	parts.Need(t, "root", "mount")

	forFiles := []uintptr{unix.CAP_CHOWN, unix.CAP_DAC_OVERRIDE, unix.CAP_FOWNER, unix.CAP_FSETID, unix.CAP_SETFCAP, unix.CAP_MKNOD}

	for privileged, allowed := range map[bool][]uintptr{false: forFiles, true: append(forFiles, unix.CAP_SYS_ADMIN)} {
		box := Sandbox{Privileged: privileged}

		err := box.enter(func() error {
			for capability := range uintptr(64) {
				has, err := unix.PrctlRetInt(unix.PR_CAPBSET_READ, capability, 0, 0, 0)
				if err == nil && has == 1 && !slices.Contains(allowed, capability) {
					return fmt.Errorf("it has capability %d", capability)
				}
			}

			return nil
		})
		if err != nil {
			t.Errorf("privileged %v: %v", privileged, err)
		}
	}
}

func TestSandbox_restrictsEveryMount(t *testing.T) {
	parts.Need(t, "root", "mount")

	const inert = unix.ST_NOSUID | unix.ST_NODEV

	var box Sandbox

	kept := t.TempDir()
	box.Keep(kept, false)

	flags := map[string]int64{
		"/":                    inert,
		"/usr":                 inert | unix.ST_RDONLY,
		kept:                   inert | unix.ST_RDONLY,
		box.Read(t.TempDir()):  inert | unix.ST_RDONLY,
		box.Write(t.TempDir()): inert,
	}

	err := box.enter(func() error {
		for dir, want := range flags {
			var st unix.Statfs_t

			if err := unix.Statfs(dir, &st); err != nil || st.Flags&want != want {
				t.Errorf("%s: got the flags %#x, %v, want %#x", dir, st.Flags, err, want)
			}
		}

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
