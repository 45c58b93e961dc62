package confined

import (
	"fmt"
	"io"
	"os"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/parts"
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
