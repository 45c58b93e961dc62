package manager_test

import (
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/manager"
)

// settleTime is longer than a jail needs to become ready, or to stop.
const settleTime = 11 * time.Second

// dependent returns a jail that has a dependency, and args as its version.
func dependent(name, on string, condition apijail.Condition, args ...string) *apijail.Jail {
	return spec(name, func(s *apijail.Spec) {
		s.Network = apijail.Network{}
		s.Args = args
		s.DependsOn = []apijail.Dependency{{Name: on, Condition: condition}}
	})
}

func (b *fixture) statusByName(name string) jailapi.JailStatus {
	b.Helper()

	for _, status := range b.manager.Status() {
		if status.Name == name {
			return status
		}
	}

	b.Fatalf("there is no jail %s", name)

	return jailapi.JailStatus{}
}

func TestDependsOn_ready(t *testing.T) {
	b := newFixture(t)
	b.do(b.manager.Record(t.Context(), dependent("web", "db", "")))
	b.pass(0)
	b.running("web", false)
	b.equal("message", b.statusByName("web").Message, "waiting for jail db, which does not exist")
	b.equal("progressing without db", b.statusByName("web").Progressing, false)

	b.start()
	b.up("db", nil)
	b.running("web", false)
	b.equal("progressing while db starts", b.statusByName("web").Progressing, true)

	b.pass(settleTime)
	b.pass(0)
	b.running("web", true)

	// A restart does not wait.
	b.do(b.manager.RecordPhase(t.Context(), "db", manager.Stopped))
	b.do(b.machine.MarkExited(t.Context(), "keel-web", 1))

	for range 3 {
		b.pass(settleTime)
	}

	b.running("db", false)
	b.running("web", true)
}

func TestDependsOn_completed(t *testing.T) {
	for code, wantRunning := range map[int]bool{0: true, 1: false} {
		b := newFixture(t)
		b.up("migrate", func(s *apijail.Spec) { s.RestartPolicy = apijail.Never })
		b.do(b.manager.Record(t.Context(), dependent("web", "migrate", apijail.Completed)))
		b.pass(settleTime)
		b.running("web", false)

		b.do(b.machine.MarkExited(t.Context(), "keel-migrate", code))
		b.pass(settleTime)
		b.pass(settleTime)
		b.running("web", wantRunning)
	}
}

func TestDependsOn_keepsTheOldCommandMeanwhile(t *testing.T) {
	restarted := dependent("web", "db", apijail.Started, "v2")
	recreated := dependent("web", "db", apijail.Started, "v2")
	recreated.Spec.Volumes = nil

	for _, next := range []*apijail.Jail{restarted, recreated} {
		b := newFixture(t)
		b.up("web", func(s *apijail.Spec) { s.Network = apijail.Network{} })
		old := b.statusByName("web").PID

		b.do(b.manager.RecordRecreate(t.Context(), next))

		for range 4 {
			b.pass(settleTime)
		}

		b.equal("PID while db is missing", b.statusByName("web").PID, old)

		b.up("db", nil)

		for range 4 {
			b.pass(settleTime)
		}

		if now := b.statusByName("web"); !now.Running || now.PID == old {
			t.Errorf("the new command does not run: %+v", now)
		}
	}
}

func TestDependsOn_cycle(t *testing.T) {
	b := newFixture(t)
	b.do(b.manager.Record(t.Context(), dependent("a", "b", "")))
	b.do(b.manager.Record(t.Context(), dependent("b", "c", "")))

	if err := b.manager.Record(t.Context(), dependent("c", "a", "")); jailapi.ReasonOf(err) != jailapi.Invalid {
		t.Errorf("got %v, want Invalid", err)
	}
}
