package volume_test

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/parts"
	"github.com/tlspu/keel/test/support/restictest"
)

// withRestic returns a host that backs up the volumes of a jail with the real program.
func withRestic(t *testing.T, volumes ...string) *fixture {
	parts.Need(t, "restic")
	t.Parallel()

	f := newFixture(t)
	restictest.Init(t, string(f.secret[apijail.RepositoryKey]), string(f.secret[apijail.PasswordKey]))

	f.options.OpenRepository = volume.Restic
	f.restart()
	f.declare(volumes...)

	return f
}

// instants returns the times of a volume's backups in the repository.
func (f *fixture) instants(volume string) (times []time.Time) {
	f.Helper()

	backups, err := f.Backups.List(f.Context(), volume)
	f.do(err)

	for _, backup := range backups {
		times = append(times, backup.Created)
	}

	return times
}

func TestRestic_volumesWithOneScheduleAlwaysShareAnInstant(t *testing.T) {
	f := withRestic(t, "data", "wal")

	f.backUpAfter(0)

	f.machine.Fail("read snapshot", dataset("wal"), errFault)
	f.backUpAfter(61 * time.Minute)
	f.equal("the last instant of both, after a failure", f.instants("data")[:1], f.instants("wal"))

	f.machine.Fail("read snapshot", dataset("wal"), nil)
	f.backUpAfter(2 * time.Minute)
	f.equal("instants after the next attempt", f.instants("data"), f.instants("wal"))
}

func TestRestic_theNewestStaysAfterTheClockWentBack(t *testing.T) {
	f := withRestic(t, "data")

	var previous time.Time

	for range 3 {
		f.backUpAfter(-24 * time.Hour)

		instants := f.instants("data")
		f.equal("only a later one is left", len(instants) == 1 && instants[0].After(previous), true)

		previous = instants[0]
	}
}

// beginOtherBackup returns once another restic has a lock. That keeps a retention out, but no backup.
func (f *fixture) beginOtherBackup() (end func()) {
	location := string(f.secret[apijail.RepositoryKey])

	other := exec.CommandContext(f.Context(), "restic", "--no-cache", "--repo", location, "backup", "--stdin")
	other.Env = []string{apijail.PasswordKey + "=hunter2"}

	input, err := other.StdinPipe()
	f.do(errors.Join(err, other.Start()))

	f.do(wait.Poll{Interval: 50 * time.Millisecond, Timeout: time.Minute}.Until(f.Context(), func() (bool, error) {
		locks, err := os.ReadDir(location + "/locks")
		return len(locks) > 0 && !strings.Contains(locks[0].Name(), "tmp"), err
	}))

	return func() {
		_, err := input.Write([]byte("rows"))
		f.do(errors.Join(err, input.Close(), other.Wait()))
	}
}

// The replicas of a Service have the same schedule, so the next backup would meet the same lock.
func TestRestic_theRetentionIsTriedAgainBeforeTheNextBackup(t *testing.T) {
	f := withRestic(t, "data")

	f.backUpAfter(0)

	end := f.beginOtherBackup()
	f.backUpAfter(61 * time.Minute)
	end()

	status := f.Backups.Statuses()["data"]
	f.equal("instants while it was locked", len(f.instants("data")), 2)
	f.equal("error after one attempt", status.Error, "")

	f.backUpAfter(2 * time.Minute)
	f.equal("instants", f.instants("data"), []time.Time{*status.Last})
	f.equal("error", f.Backups.Statuses()["data"].Error, "")
}
