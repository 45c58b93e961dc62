package manager_test

import (
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/memory"
)

func database() *apijail.Jail { return service("db", "/1", withVolumes("data")) }

// updateUnattended stores an unattended release unless the agent refuses it, and lets a minute pass.
func (l *live) updateUnattended(jails ...*apijail.Jail) error {
	l.Helper()

	begun, err := l.releases.BeginUnattended(l.Context(), "shop", &jailapi.Set{Jails: jails})
	if err != nil || begun.Number == 0 {
		return err
	}

	l.store(begun, jails)

	_, err = l.releases.Complete(l.Context(), "shop")
	l.elapse(time.Minute)

	return err
}

func (l *live) snapshotsOfData() []jailapi.Snapshot {
	l.Helper()

	all, err := l.manager.Volumes.Snapshots.List(l.Context(), "data")
	l.do(err)

	return all
}

func TestUnattendedRelease_triesABadVersionOnce(t *testing.T) {
	runLive(t, func(l *live) {
		l.deploy(31, database(), service("web", "/1"), service("worker", "/1"))

		l.do(l.updateUnattended(service("web", "/1"), service("worker", "/1")))
		l.equal("snapshots without a change", len(l.snapshotsOfData()), 0)

		l.do(l.updateUnattended(service("web", "/exit 3"), service("worker", "/2")))
		l.restart()
		l.elapse(time.Minute)
		l.hasVersions("db=/1 web=/1 worker=/1")

		l.says(l.updateUnattended(service("web", "/exit 3"), service("worker", "/3")), "this version of web was rolled back")
		l.equal("snapshots", len(l.snapshotsOfData()), 1)
		l.equal("the release's snapshot", l.latestRelease().Snapshot, l.snapshotsOfData()[0].Name)
		l.equal("its volumes", l.latestRelease().Volumes, []string{"data"})

		l.do(l.updateUnattended(service("web", "/3"), service("worker", "/2")))
		l.hasVersions("db=/1 web=/3 worker=/2")

		l.rollBack(60)
		l.says(l.updateUnattended(service("web", "/4"), service("worker", "/2")), "this version of worker was rolled back")
	})
}

func TestUnattendedRelease_triesAFailedTrialOnce(t *testing.T) {
	onTrial := func(command string) *apijail.Jail {
		return service("db", command, withVolumes("data"), func(s *apijail.Spec) {
			s.Update = nil
			s.UpdateTrial = &apijail.UpdateTrial{}
		})
	}

	runLive(t, func(l *live) {
		l.deploy(31, onTrial("/1"))
		l.do(l.updateUnattended(onTrial("/exit 3")))
		l.elapse(10 * time.Minute)

		l.hasVersions("db=/1")
		l.says(l.updateUnattended(onTrial("/exit 3")), "this version of db was rolled back")
	})
}

func TestUnattendedRelease_triesAVersionAgainAfterAReboot(t *testing.T) {
	onTrial := func(command string) *apijail.Jail {
		return service("db", command, withVolumes("data"), func(s *apijail.Spec) {
			s.Update = nil
			s.UpdateTrial = &apijail.UpdateTrial{MinReadySeconds: 120}
		})
	}

	runLive(t, func(l *live) {
		l.deploy(200, onTrial("/1"))
		l.do(l.updateUnattended(onTrial("/2")))

		l.stop()
		l.do(l.machine.Reboot(l.Context()))
		l.run()
		l.elapse(10 * time.Minute)
		l.hasVersions("db=/1")

		l.do(l.updateUnattended(onTrial("/2")))
		l.elapse(10 * time.Minute)
		l.hasVersions("db=/2")
	})
}

func TestUnattendedRelease_needsItsSnapshot(t *testing.T) {
	runLive(t, func(l *live) {
		l.deploy(31, database(), service("web", "/1"))

		l.machine.InjectFaults(func(op, _ string) memory.Fault {
			if op == "take snapshot" {
				return memory.Fault{Err: driver.ErrNoSpace}
			}

			return memory.Fault{}
		})

		l.says(l.updateUnattended(service("web", "/2")), "the update has not begun")
		l.hasVersions("db=/1 web=/1")

		l.machine.InjectFaults(nil)
		l.do(l.updateUnattended(service("web", "/2")))
		l.hasVersions("db=/1 web=/2")
	})
}

func TestUnattendedRelease_keepsTheSnapshotFromBeforeAFailedDatabase(t *testing.T) {
	db := func(command string) *apijail.Jail {
		return service("db", command, withVolumes("data"), policy(apijail.Never))
	}

	runLive(t, func(l *live) {
		l.deploy(31, db("/1"), service("web", "/1"), service("files", "/1", withVolumes("files")))
		l.do(l.updateUnattended(db("/exit 3"), service("web", "/2")))
		l.hasVersions("db=/exit 3(down) files=/1 web=/1")

		l.says(l.updateUnattended(db("/exit 3"), service("web", "/2")), "db was not rolled back")
		l.equal("snapshots", len(l.snapshotsOfData()), 1)

		l.do(l.releases.Acknowledge(l.Context(), "shop"))
		l.do(l.updateUnattended(db("/3"), service("web", "/2")))
		l.hasVersions("db=/3 files=/1 web=/2")
	})
}
