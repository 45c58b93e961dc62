package e2e

import (
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/test/support/parts"
)

// With the rc.d services in deploy/freebsd, jails outlive the agent, a killed agent is
// restarted, and stop terminates both it and its supervisor. FreeBSD's programs are simulated.
func TestFreeBSD_services(t *testing.T) {
	parts.Need(t, "root", "mount")
	bin := keel(t)
	dependOn(t, "../../deploy/freebsd")
	dependOn(t, "testdata/freebsd")
	cmd := exec.CommandContext(t.Context(), "sh", "testdata/freebsd/services.sh", "testdata/freebsd", "../../deploy/freebsd/rc.d", filepath.Join(bin, "keel"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL}
	out, err := cmd.CombinedOutput()
	const want = `$ service keel_jail_agent start
Cannot 'start' keel_jail_agent. Set keel_jail_agent_enable to YES in /etc/rc.conf or use 'onestart' instead of 'start'.
$ service keel_jail_agent status
keel_jail_agent is not running.
exit 1
$ service keel_jail_agent start
Starting keel_jail_agent.
$ service keel_jail_agent start
keel_jail_agent already running?  (pid=N).
exit 1
$ service keel_jail_agent status
keel_jail_agent is running as pid N.
$ keel apply -f /run/web.yaml --wait
changed   jail/web
# the agent is killed
$ service keel_jail_agent restart
Stopping keel_jail_agent.
Starting keel_jail_agent.
# the host shuts down
Stopping the jails of keel_jail_agent.
Stopping keel_jail_agent.
$ service keel_jail_agent start
Starting keel_jail_agent.
$ service keel_jail_agent stop
Stopping keel_jail_agent.
$ service keel_jail_agent stop
keel_jail_agent is not running.
exit 1
$ service keel_jail_agent status
keel_jail_agent is not running.
exit 1
# a service that fails at once, and is stopped while daemon waits to start it again
$ service keel_controlplane onestart
Starting keel_controlplane.
$ service keel_controlplane stop
Stopping keel_controlplane.
`
	if diff := cmp.Diff(want, string(out)); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}
