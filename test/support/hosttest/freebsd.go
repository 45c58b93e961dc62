package hosttest

import (
	"io/fs"
	"os"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/plugin"
)

// A FreeBSD is a Fake with rc.d instead of systemd, on which the user ops becomes root with su.
type FreeBSD struct {
	*Fake

	// By the name of a script. At first they have only sshd.
	Running map[string]bool
	Enabled map[string]bool
}

// NewFreeBSD returns a running host.
func NewFreeBSD(t *testing.T) *FreeBSD {
	f := &FreeBSD{Fake: New(t), Running: map[string]bool{"sshd": true}, Enabled: map[string]bool{"sshd": true}}
	f.OnCommand = f.service

	f.Must(os.Remove(f.Root + "/etc/shadow"))
	f.Write("/etc/master.passwd", "# a comment\nroot:$6$root:0:0::0:0::/root:/bin/sh\n"+
		"ops:*:1000:1000::0:0::/home/ops:/bin/sh\ndana:$6$dana:1001:1001:staff:0:4000000000::/home/dana:/bin/sh\n")
	f.Write("/etc/group", "wheel:*:0:root,ops\nstaff:*:20:\nops:*:1000:\ndana:*:1001:\n")
	f.Write("/etc/ssh/sshd_config", "")
	f.Write("/etc/rc.subr", "")
	f.Write("/etc/rc.conf", "sshd_enable=YES\n")

	for _, program := range []string{"/bin/sh", "/usr/bin/su", "/usr/sbin/sshd", "/usr/local/bin/sudo", "/usr/local/bin/doas"} {
		f.Write(program, "")
		f.Must(os.Chmod(f.Root+program, fs.ModeSetuid|0o755))
	}

	return f
}

// Env returns the environment of a command that takes Tree for the root of its own system.
func (f *FreeBSD) Env() plugin.Env {
	env := f.Fake.Env()
	env.Root = "/"

	return env
}

func (f *FreeBSD) service(c command.Cmd) ([]byte, error) {
	if c.Argv[0] != "service" {
		return nil, nil
	}

	name := c.Argv[1]
	succeeds := true

	switch verb := c.Argv[2]; verb {
	case "enabled":
		succeeds = f.Enabled[name]
	case "enable", "disable":
		f.Enabled[name] = verb == "enable"
	case "onestatus", "onereload":
		succeeds = f.Running[name]
	case "onestart", "onestop":
		succeeds = f.Running[name] == (verb == "onestop")
		f.Running[name] = verb == "onestart"
	case "onerestart":
		f.Running[name] = true
	}

	if !succeeds {
		return []byte(name + " is not running.\n"), &command.ExitError{Code: 1}
	}

	return nil, nil
}
