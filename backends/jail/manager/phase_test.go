package manager_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/manager"
)

func (b *fixture) phase(want manager.Phase) {
	b.Helper()
	b.equal("phase", b.load()["web"].Phase, want)
}

func TestPhase_followsTheJailsLife(t *testing.T) {
	b := newFixture(t)
	b.do(b.manager.Record(t.Context(), spec("web", policy(apijail.Never))))
	b.phase(manager.Creating)
	b.settle()
	b.phase(manager.Started)

	b.do(b.machine.MarkExited(t.Context(), "keel-web", 0))
	b.settle()
	b.phase(manager.Finished)

	b.do(b.manager.Record(t.Context(), spec("web", nil)))
	b.phase(manager.Started)

	b.do(b.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) { s.Args = []string{"new"} })))
	b.phase(manager.Restarting)
	b.settle()
	b.phase(manager.Started)

	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.phase(manager.Deleting)
}

func TestPhase_anUndocumentedTransitionIsNotStored(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.manager.RecordDelete(t.Context(), "web"))

	err := b.manager.RecordPhase(t.Context(), "web", manager.Started)
	if !strings.Contains(fmt.Sprint(err), "cannot go from Deleting to Started") {
		t.Errorf("got %v", err)
	}
	b.phase(manager.Deleting)
}

func TestPhase_aStoppedJailStaysStoppedWhenItIsReplacedTwice(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.manager.RecordPhase(t.Context(), "web", manager.Stopped))
	b.settle()

	b.machine.Fail("destroy dataset", "tank/keel/jails/web", errFault)
	b.do(b.manager.RecordRecreate(t.Context(), spec("web", at("10.0.60.6/24"))))
	b.settle()
	b.phase(manager.Replacing)

	b.machine.Fail("destroy dataset", "tank/keel/jails/web", nil)
	b.do(b.manager.Record(t.Context(), spec("web", at("10.0.60.7/24"))))
	b.pass(time.Minute)
	b.settle()
	b.phase(manager.Stopped)
	b.running("web", false)
	b.equal("address", b.first().Address, "10.0.60.7")
}
