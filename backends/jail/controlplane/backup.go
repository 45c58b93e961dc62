package controlplane

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/backup"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/core/pki"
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

	return archiveOf(t.records), t.durable.Load(), nil
}

// A backupSource implements [backup.Source].
type backupSource struct {
	server *server
	term   *term
}

func (b backupSource) Version() (version backup.Version, support backup.Support) {
	version.Cluster = pki.Fingerprint(b.server.ca.Issuer())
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
	if s.settings.BackupCredentials == "" || s.settings.BackupCredentials == NoBackups {
		return nil
	}

	return &backup.Schedule{
		Repository: backup.Repository{Credentials: s.settings.BackupCredentials},
		Source:     backupSource{s, t},
		StateDir:   s.settings.StateDir,
		Now:        s.env.Now,
	}
}

// backUpRegularly checks at each backup-interval whether a backup is due, for as long as this control plane is the
// leader. If it finds that the cluster has been restored elsewhere, it gives up the leadership.
func (t *term) backUpRegularly(set settings) {
	if t.backups == nil {
		t.reportMissingRepository(set)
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
			t.recordBackupState(clusterapi.StoreBackupWorks, "the control plane is being backed up")
		}

		_ = wait.Sleep(t.ctx, set.BackupInterval) // the loop checks ctx
	}
}

// reportMissingRepository handles a leader without a repository. If an earlier leader had one, the setting was probably
// lost, or never copied to this host.
func (t *term) reportMissingRepository(set settings) {
	if last := t.backupState(); last == "" || last == clusterapi.StoreBackupDisabled {
		return
	}

	if set.BackupCredentials == NoBackups {
		t.recordBackupState(clusterapi.StoreBackupDisabled, "backup-credentials is "+NoBackups)
		return
	}

	for t.ctx.Err() == nil {
		t.recordBackupState(clusterapi.StoreBackupFailed, "the backups have stopped, because the leading control plane "+
			"has no backup-credentials: set it on every control plane, or set it to "+NoBackups+" to go without backups")

		_ = wait.Sleep(t.ctx, set.BackupInterval) // the loop checks ctx
	}
}

// backupState returns the reason of the last event about the control plane's backups, or "".
func (t *term) backupState() (reason string) {
	t.peek(func(c *cluster.Cluster) { reason = clusterapi.StoreBackupState(c.Events().List()).Reason })

	return reason
}

// recordBackupState adds an event to the cluster's log when the state of the control plane's backups changes. keel
// status and later leaders read the state from these events.
func (t *term) recordBackupState(reason, message string) {
	// Compare with the log itself, to notice what an earlier leader recorded, and to record the state again once newer
	// events have pushed it out of the log.
	if t.backupState() != reason {
		t.peek(func(c *cluster.Cluster) { c.Events().Record("cluster", reason, "%s", message) })
	}
}

// collectBackupMetrics emits the metrics about backups. There are none unless this control plane is the leader, and the
// cluster has or had a repository.
func (s *server) collectBackupMetrics(out chan<- prometheus.Metric) {
	t := s.term.Load()
	if t == nil {
		return
	}

	var status backup.Status

	switch {
	case t.backups != nil:
		status = t.backups.Status()
	case t.backupState() == clusterapi.StoreBackupFailed:
		status.Err = errors.New("no repository")
	default:
		return
	}

	gauge := func(name, help string, value int64) {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, nil), prometheus.GaugeValue, float64(value))
	}

	number := map[bool]int64{true: 1}

	gauge("keel_cluster_backup_failing", "Whether the last backup attempt failed.", number[status.Err != nil])
	gauge("keel_cluster_backup_pending", "Whether the cluster has changed since the last backup.",
		number[status.Version.Revision < t.durable.Load()])
	gauge("keel_cluster_backup_timestamp_seconds", "When this leader made its last backup.", max(0, status.Saved.Unix()))
}
