package jail_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/parts"
)

// A backupHost is a simulated host with the real restic. All its snapshots have the files of one directory.
type backupHost struct {
	*fixture

	files      string
	repository string
	unreadable string       // a volume
	offset     atomic.Int64 // of its clock
	volatile   atomic.Bool  // the last snapshot
}

type snapshotsWithFiles struct {
	driver.Snapshots

	host *backupHost
}

func (s snapshotsWithFiles) Take(ctx context.Context, name string, volumes []string, o driver.TakeOptions) error {
	s.host.volatile.Store(o.Volatile)

	return s.Snapshots.Take(ctx, name, volumes, o)
}

func (s snapshotsWithFiles) Read(_ context.Context, _, volume string, read func(string) error) error {
	if filepath.Base(volume) == s.host.unreadable {
		return errFault
	}

	return read(s.host.files)
}

// newBackupHost runs a jail whose volumes each keep their last hourly backup.
func newBackupHost(t *testing.T, volumes ...string) *backupHost {
	parts.Need(t, "restic")
	t.Parallel()

	h := &backupHost{fixture: newFixture(t), files: t.TempDir(), repository: t.TempDir()}
	h.do(os.WriteFile(h.files+"/rows", []byte("precious"), 0o600))
	h.wrap = func(d *driver.Driver) { d.Snapshots = snapshotsWithFiles{d.Snapshots, h} }

	options := h.options()
	options.Node = "node"
	options.Allowed.BackupPaths = []string{h.repository}
	options.Now = func() time.Time { return time.Now().Add(time.Duration(h.offset.Load())) }
	options.Done = func(drift.Result) {}

	var err error
	h.manager, err = jail.NewManager(t.Context(), options)
	h.do(err)

	values := map[string]string{apijail.RepositoryKey: h.repository, apijail.PasswordKey: "hunter2"}
	h.do(h.manager.RecordSecret(t.Context(), secretDoc(values)))

	var running sync.WaitGroup
	running.Go(func() { _ = h.manager.Run(t.Context()) })
	t.Cleanup(running.Wait)

	document := spec("web", withVolumes(volumes...))
	for i := range document.Spec.Volumes {
		document.Spec.Volumes[i].Backup = apijail.Backup{Secret: "db", Every: "1h", Keep: apijail.Retention{Last: 1}}
	}

	result, err := h.manager.Apply(t.Context(), document, false)
	h.do(errors.Join(err, result.Err))

	return h
}

func (h *backupHost) backUpAfter(elapsed time.Duration) {
	h.offset.Add(int64(elapsed))
	h.manager.BackUpWhatIsDue(h.Context())
}

// instants returns the times of a volume's backups in the repository.
func (h *backupHost) instants(volume string) (times []time.Time) {
	h.Helper()

	backups, err := h.manager.Backups(h.Context(), volume)
	h.do(err)

	for _, backup := range backups {
		times = append(times, backup.Created)
	}

	return times
}

func TestBackups_volumesWithOneScheduleAlwaysShareAnInstant(t *testing.T) {
	h := newBackupHost(t, "data", "wal")

	_, err := h.manager.TakeBackup(t.Context(), "data")
	h.do(err)

	h.unreadable = "wal"
	h.backUpAfter(61 * time.Minute)
	h.equal("the last instant of both, after a failure", h.instants("data")[:1], h.instants("wal"))

	h.unreadable = ""
	h.backUpAfter(2 * time.Minute)
	h.equal("instants after the next attempt", h.instants("data"), h.instants("wal"))
}

func TestBackups_theNewestStaysAfterTheClockWentBack(t *testing.T) {
	h := newBackupHost(t, "data")

	for range 3 {
		made, err := h.manager.TakeBackup(t.Context(), "data")
		h.do(err)
		h.equal("instants", h.instants("data"), []time.Time{made[0].Created})

		h.offset.Add(int64(-24 * time.Hour))
	}
}

// beginOtherBackup returns once another restic has a lock. That keeps a retention out, but no backup.
func (h *backupHost) beginOtherBackup() (end func()) {
	other := exec.CommandContext(h.Context(), "restic", "--no-cache", "--repo", h.repository, "backup", "--stdin")
	other.Env = []string{apijail.PasswordKey + "=hunter2"}

	input, err := other.StdinPipe()
	h.do(errors.Join(err, other.Start()))

	h.do(wait.Poll{Interval: 50 * time.Millisecond, Timeout: time.Minute}.Until(h.Context(), func() (bool, error) {
		locks, err := os.ReadDir(h.repository + "/locks")
		return len(locks) > 0 && !strings.Contains(locks[0].Name(), "tmp"), err
	}))

	return func() {
		_, err := input.Write([]byte("rows"))
		h.do(errors.Join(err, input.Close(), other.Wait()))
	}
}

// The replicas of a Service have the same schedule, so the next backup would meet the same lock.
func TestBackups_theRetentionIsTriedAgainBeforeTheNextBackup(t *testing.T) {
	h := newBackupHost(t, "data")

	_, err := h.manager.TakeBackup(t.Context(), "data")
	h.do(err)

	end := h.beginOtherBackup()
	h.backUpAfter(61 * time.Minute)
	end()

	status := h.manager.BackupStatuses(t.Context())["data"]
	h.equal("locked", strings.Contains(status.Error, "already locked"), true)

	h.backUpAfter(2 * time.Minute)
	h.equal("instants", h.instants("data"), []time.Time{*status.Last})
	h.equal("error", h.manager.BackupStatuses(t.Context())["data"].Error, "")
}

func TestSnapshots_onlyTemporaryOnesSkipTheSync(t *testing.T) {
	h := newBackupHost(t, "data")

	_, err := h.manager.TakeBackup(t.Context(), "data")
	h.do(err)
	h.equal("that of a backup is volatile", h.volatile.Load(), true)

	_, err = h.manager.TakeSnapshot(t.Context(), "data", time.Minute)
	h.do(err)
	h.equal("that of an operator is volatile", h.volatile.Load(), false)
}
