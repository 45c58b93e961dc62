package controlplane

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/backup"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// archive returns the content of the control plane's store for a backup, and the sequence number of
// the last write that the backup includes.
func (t *term) archive() (backup.Archive, uint64, error) {
	fence := t.peek(func(c *cluster.Cluster) { c.Journal().Fence() })
	if err := t.flush(fence); err != nil { // confirms the leadership; a deposed leader has outdated records
		return backup.Archive{}, 0, err
	}

	t.commitMu.Lock()
	defer t.commitMu.Unlock()

	archive := backup.Archive{Records: map[string]json.RawMessage{}}
	for key, data := range t.records {
		archive.Records[key] = data
	}

	return archive, t.durable.Load(), nil
}

// backup returns the content of the file that keel cluster export writes.
func (t *term) backup() ([]byte, error) {
	archive, _, err := t.archive()
	if err != nil {
		return nil, err
	}

	return archive.Encode()
}

// A backupSource implements [backup.Source].
type backupSource struct {
	server *server
	term   *term
}

func (b backupSource) Version() (version backup.Version, support backup.Support) {
	version.Cluster = pki.Fingerprint(b.server.ca.CA)
	version.Revision = b.term.peek(func(c *cluster.Cluster) {
		version.Era = state.EraOf(c.Journal().Position())
		support = supportOf(c.Nodes().Count(), version.Era)
	})

	return version, support
}

// supportOf returns whether none, a minority or a majority of the nodes send heartbeats to this control plane. The map
// holds the number of nodes with each status. A cluster that has no nodes and was never restored counts as a majority,
// so that it is backed up.
func supportOf(nodes map[string]int, era int64) backup.Support {
	alive := nodes[clusterapi.Alive]
	isNew := len(nodes) == 0 && era == 0

	switch {
	case isNew, alive > nodes[clusterapi.Dead]+nodes[clusterapi.AwaitingApproval]+nodes[clusterapi.Unknown]:
		return backup.Majority
	case nodes[clusterapi.Unknown] > 0:
		return backup.Undecided
	case alive > 0:
		return backup.Minority
	default:
		return backup.NoNodes
	}
}

func (b backupSource) Archive() (archive backup.Archive, version backup.Version, err error) {
	version, _ = b.Version()
	archive, version.Revision, err = b.term.archive()

	set := &b.server.settings
	archive.SecretKey = b.server.config.SecretKey.Text()
	archive.Settings = backup.Settings{
		Advertise:         set.Advertise,
		ClusterCIDR:       set.ClusterCIDR,
		ServiceCIDR:       set.ServiceCIDR,
		HeartbeatInterval: set.HeartbeatInterval.String(),
		NodeTimeout:       set.NodeTimeout.String(),
		OutageTimeout:     set.OutageTimeout.String(),
		BackupInterval:    set.BackupInterval.String(),
	}

	return archive, version, err
}

// newSchedule returns the backup schedule for one period of leadership, or nil if no repository is configured.
func (s *server) newSchedule(t *term) *backup.Schedule {
	if s.settings.BackupCredentials == "" {
		return nil
	}

	return &backup.Schedule{
		Repository: backup.Repository{Credentials: s.settings.BackupCredentials},
		Source:     backupSource{s, t},
		StateDir:   s.settings.StateDir,
		Now:        s.env.Now,
	}
}

// backUpRegularly checks at the given interval whether a backup is due, for as long as this control plane is the
// leader. If it finds that the cluster has been restored elsewhere, it gives up the leadership.
func (t *term) backUpRegularly(interval time.Duration) {
	if t.backups == nil {
		t.recordBackupState(clusterapi.StoreBackupResumed, "no repository is configured any more")
		return
	}

	for t.ctx.Err() == nil {
		switch err := t.backups.Check(t.ctx); {
		case t.ctx.Err() != nil:
		case errors.Is(err, backup.ErrSuperseded):
			t.cancel(err)
		case err != nil:
			t.recordBackupState(clusterapi.StoreBackupFailed, report.OneLine(err))
		case !t.backups.Status().Saved.IsZero(): // a new leader tries nothing until its nodes report
			t.recordBackupState(clusterapi.StoreBackupResumed, "the repository works again")
		}

		_ = wait.Sleep(t.ctx, interval) // the loop checks ctx
	}
}

// recordBackupState adds an event to the cluster's log when the control plane's backups start to
// fail, or work again. keel status reads the state of the backups from these events.
func (t *term) recordBackupState(reason, message string) {
	// Compare with the log itself, to notice a failure that an earlier leader recorded, and to
	// record a failure again once newer events have pushed it out of the log.
	isFailing := reason == clusterapi.StoreBackupFailed

	t.peek(func(c *cluster.Cluster) {
		if _, wasFailing := clusterapi.StoreBackupFailure(c.Events().List()); wasFailing != isFailing {
			c.Events().Record("cluster", reason, "%s", message)
		}
	})
}

// collectBackupMetrics emits the metrics about backups. There are none unless this control plane is the leader and has
// a repository.
func (s *server) collectBackupMetrics(out chan<- prometheus.Metric) {
	t := s.term.Load()
	if t == nil || t.backups == nil {
		return
	}

	gauge := func(name, help string, value int64) {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, nil), prometheus.GaugeValue, float64(value))
	}

	status := t.backups.Status()
	number := map[bool]int64{true: 1}

	gauge("keel_cluster_backup_failing", "Whether the last backup attempt failed.", number[status.Err != nil])
	gauge("keel_cluster_backup_pending", "Whether the cluster has changed since the last backup.",
		number[status.Version.Revision < t.durable.Load()])
	gauge("keel_cluster_backup_timestamp_seconds", "When this leader made its last backup.", max(0, status.Saved.Unix()))
}

func readArchive(path string) (backup.Archive, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return backup.Archive{}, err
	}

	return backup.Decode(data)
}

func importStore(ctx context.Context, env plugin.Env, set storeSettings) error {
	if len(env.Args) != 1 {
		return &report.ExitError{Code: report.ExitUsage, Err: errors.New("specify one file from keel cluster export")}
	}

	archive, err := readArchive(env.Args[0])
	if err != nil {
		return report.Invalid(fmt.Errorf("read %s: %w", env.Args[0], err))
	}

	db, err := set.open()
	if err != nil {
		return err
	}
	defer db.Close() //nolint:errcheck // commits are durable

	err = archive.Restore(ctx, db, env.Now().Unix(), nil)
	if errors.Is(err, backup.ErrNotEmpty) {
		return fmt.Errorf("%w: import into another --state-dir or --etcd-prefix", err)
	}
	if err != nil {
		return err
	}

	_, _ = fmt.Fprintf(env.Out,
		"Imported %d records into %s. Start the control plane, and check keel get nodes for nodes that await approval.\n",
		len(archive.Records), set.location())

	isSecret := func(key string) bool { return strings.HasPrefix(key, state.SecretPrefix) }
	if slices.ContainsFunc(state.SortedKeys(archive.Records), isSecret) {
		_, _ = fmt.Fprintln(env.Out, "The imported Secrets are encrypted. Before you start the control plane, "+
			"restore their key file: see --secret-key-file.")
	}

	return nil
}
