package kuberollback

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
)

// victims are what a fault kills. The agent is restarted in every case.
var victims = []string{"agent", "keel-rollback", "host"}

func soak() bool { return os.Getenv("KEEL_SOAK") == "1" }

// TestSoakKilledAtAnyMoment injects faults at random times during good and bad updates.
func TestSoakKilledAtAnyMoment(t *testing.T) {
	n, rounds := boot(t), len(victims)
	if soak() {
		rounds = 60
	}
	for i := range rounds {
		n.interruptUpdate(i%2 == 1, victims[i%len(victims)], func() {
			await.Until(t, "the update begins", func() bool { return strings.Contains(n.read(stateDir+"state"), `"attempt"`) || n.reported() })
			<-time.After(rand.N(4 * time.Second)) // the moment of the fault
		})
	}
}

// TestSoakKilledAtEveryStep injects a fault after the first file operation of an update, then
// after the second, and so on. Without KEEL_SOAK=1 it tries one of them.
func TestSoakKilledAtEveryStep(t *testing.T) {
	if !soak() {
		boot(t).interruptAtStep(true, "agent", 8)
		return
	}
	t.Parallel()
	for _, victim := range victims {
		for _, bad := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s-bad-%t", victim, bad), func(t *testing.T) {
				n, step := boot(t), 1
				for n.interruptAtStep(bad, victim, step) {
					step++
				}
				if t.Logf("an update has %d steps", step-1); step < 10 {
					t.Error("the watches have missed most steps")
				}
			})
		}
	}
}

// interruptUpdate begins an update, and kills victim once awaitMoment returns. The host must
// end on the revision that the status names.
func (n *node) interruptUpdate(bad bool, victim string, awaitMoment func()) {
	n.t.Helper()
	if n.generation == 0 { // a failed unit would fail the boot
		n.sh("mkdir /etc/systemd/system/app.service.d; printf '[Service]\\nSuccessExitStatus=3' >/etc/systemd/system/app.service.d/boot.conf")
	}
	want, name := n.read("/run/app"), fmt.Sprint("v", n.generation)
	n.apply(version(name)+map[bool]string{true: "; exit 3"}[bad], quick)
	if awaitMoment(); victim == "host" {
		n.powerCycle()
	} else { // much faster than systemctl
		_ = os.WriteFile(n.Root()+"/sys/fs/cgroup/system.slice/"+victim+".service/cgroup.kill", []byte("1"), 0) // it may not be running
	}
	n.sh("systemctl reset-failed agent || true; systemctl restart agent")
	if n.expectStatus("(Applied|RolledBack|Failed: nothing was changed)"); n.status().Reason == v1alpha1.ReasonApplied && !bad {
		want = name
	}
	if n.expectRunning(want); n.read("/etc/app.conf") != version(want) {
		n.t.Fatalf("the service runs %s, but its file holds %q", want, n.read("/etc/app.conf"))
	}
}

// interruptAtStep counts the files that an update renames into place or removes. It reports
// whether the update had that many steps.
func (n *node) interruptAtStep(bad bool, victim string, step int) bool {
	n.t.Helper()
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC)
	if err != nil {
		n.t.Fatal(err)
	}
	defer func() { _ = unix.Close(fd) }()
	watch := func() {
		for _, dir := range []string{"/etc", "/etc/systemd/system", "/etc/systemd/system/sysinit.target.wants", "/var/lib/keel", "/var/lib/keel/restart", stateDir, stateDir + "undo"} {
			_, _ = unix.InotifyAddWatch(fd, n.Root()+dir, unix.IN_MOVED_TO|unix.IN_DELETE) // it may not exist yet
		}
	}
	watch()
	n.interruptUpdate(bad, victim, func() {
		buffer := make([]byte, 4096)
		for start := time.Now(); step > 0 && !n.reported() && time.Since(start) < await.Timeout(); watch() {
			if ready, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 100); ready <= 0 {
				continue
			}
			size, _ := unix.Read(fd, buffer)
			for at := 0; at < size; step-- { // see inotify(7)
				at += unix.SizeofInotifyEvent + int(binary.NativeEndian.Uint32(buffer[at+unix.SizeofInotifyEvent-4:]))
			}
		}
	})
	return step <= 0
}
