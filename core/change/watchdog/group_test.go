package watchdog

import (
	"testing"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
)

func TestGroup_rollsBackThisUpdateOfAllMembers(t *testing.T) {
	f := newFixture(t)
	u := Update{With: []string{"other"}}
	other := f.tx.group(u)[1]

	change := func(content string) {
		must.NoError(t, f.tx.tree.Preserve(t.Context(), other.Log(), host.Follow, "/etc/other"))
		f.write("/etc/other", content)
	}

	change("committed earlier")

	f.write(f.tx.service().unitPath(), "")
	f.systemd.Add(t, Unit, contract.SystemdUnit{Type: "simple"})
	must.NoError(t, f.tx.Begin(t.Context(), u))

	change("new")

	f.rollBack()
	f.expectFile("/etc/other", "committed earlier")
}

func TestHeartbeat_afterAPlannedBootOnlyTheDeadlineCounts(t *testing.T) {
	f := newFixture(t)
	must.NoError(t, f.tx.startTimer(t.Context(), true))
	must.NoError(t, f.tx.Heartbeat(t.Context(), nil))

	var h heartbeat
	must.NoError(t, f.tx.load(heartbeatFile, &h))

	if h.Healthy != 0 {
		t.Error("the first checks to pass have started the timer")
	}
}

func TestGroup_sharesARebootOnlyWithChangesThatAllowOne(t *testing.T) {
	f := newFixture(t)
	members := f.tx.group(Update{With: []string{"kernel", "banner"}})

	f.write(f.tx.path(rebootDone), "")
	must.NoError(t, members.shareReboot(t.Context(), []string{f.tx.name, "banner"}))

	for _, w := range members {
		if rebooted, err := w.Rebooted(); err != nil || rebooted != (w.name == "kernel") {
			t.Errorf("%s: rebooted: %t, %v", w.name, rebooted, err)
		}
	}
}
