package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/jail/controlplane"
	"github.com/tlspu/keel/backends/jail/controlplane/backup"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func (b backupSettings) repository() (backup.Repository, error) {
	if b.Credentials == "" || b.Credentials == controlplane.NoBackups {
		return backup.Repository{}, usage("specify the repository with --backup-credentials")
	}

	path, err := filepath.Abs(b.Credentials)

	return backup.Repository{Credentials: path}, err
}

func listBackups(ctx context.Context, env plugin.Env, settings any) error {
	repository, err := settings.(*repositorySettings).repository()
	if err != nil {
		return err
	}

	entries, err := repository.List(ctx)
	if err != nil {
		return err
	}

	const row = "%-8.8s  %-20s  %-8.8s  %s\n"

	_, _ = fmt.Fprintf(env.Out, row, "ID", "CREATED", "CLUSTER", "HOST")
	for _, entry := range entries {
		_, _ = fmt.Fprintf(env.Out, row, entry.ID, timeOf(entry), document.Printable(entry.Cluster), document.Printable(entry.Host))
	}

	return nil
}

func timeOf(entry backup.Entry) string { return entry.Created.UTC().Format(time.RFC3339) }

// A restoration is a backup of a control plane that has been read, and is about to be restored.
type restoration struct {
	backup.Archive

	repository backup.Repository
	entry      backup.Entry
	era        int64 // the era of the restored control plane; later than the era of any backup
}

func restoreCluster(ctx context.Context, s *server, set *repositorySettings) error {
	if len(s.env.Args) > 1 {
		return usage("specify at most one backup")
	}

	if err := checkUnit(ctx, controlPlaneSection); err != nil {
		return err
	}

	r, err := s.fetchBackup(ctx, set.backupSettings)
	if err != nil {
		return err
	}

	if err := s.restore(ctx, r); err != nil {
		return err
	}

	address := r.Settings.Advertise[0]
	if err := s.startControlPlane(ctx, portOf(address)); err != nil {
		return err
	}

	s.printf(`Restored the control plane from backup %.8s, of %s.
The nodes reconnect once %s points to this server, and that TCP port is open.
If you revoked any certificates after the backup, revoke them again.
Then look for nodes that await approval:
  export KEEL_CONTEXT=%s
  keel get nodes
`, r.entry.ID, timeOf(r.entry), strings.Join(r.Settings.Advertise, " or "), s.operatorFile())

	return nil
}

func (s *server) fetchBackup(ctx context.Context, set backupSettings) (r restoration, err error) {
	r.repository, err = set.repository()
	if err != nil {
		return r, err
	}

	entries, err := r.repository.List(ctx)
	if err != nil {
		return r, err
	}

	r.entry, err = backup.Choose(entries, strings.Join(s.env.Args, ""))
	if err != nil {
		return r, report.Invalid(err)
	}

	r.era = max(s.env.Now().Unix(), backup.Latest(entries, r.entry.Cluster).Era+1)

	r.Archive, err = r.repository.Read(ctx, r.entry.ID)
	if err == nil && len(r.Settings.Advertise) == 0 {
		err = errors.New("the backup contains no settings")
	}
	if err != nil {
		return r, fmt.Errorf("read backup %.8s: %w: choose an earlier backup from keel cluster backups", r.entry.ID, err)
	}

	return r, nil
}

func (s *server) restore(ctx context.Context, r restoration) error {
	for _, address := range r.Settings.Advertise {
		if _, err := pki.FetchCA(ctx, address, r.entry.Cluster); err == nil {
			return fmt.Errorf("the cluster's control plane still runs at %s: stop it first", address)
		}
	}

	dir := s.controlPlaneDir()
	if err := makePrivateDir(dir); err != nil {
		return err
	}

	db, err := store.OpenBolt(filepath.Join(dir, controlplane.StoreFile))
	if err != nil {
		return err
	}
	defer db.Close() //nolint:errcheck // commits are durable

	err = r.Restore(ctx, db, r.era, func() error { return s.restoreFiles(ctx, r) })
	if errors.Is(err, backup.ErrNotEmpty) {
		return fmt.Errorf("%w: move %s away and try again; the state in that directory may be much older than the backup", err, dir)
	}

	return err
}

func (s *server) restoreFiles(ctx context.Context, r restoration) error {
	if err := s.restoreKey(ctx, r.SecretKey); err != nil {
		return err
	}

	return s.settings.update(ctx, controlPlaneSection, map[string]any{
		"addr":               s.listenAddress(portOf(r.Settings.Advertise[0])),
		"advertise-addr":     r.Settings.Advertise,
		"network":            s.networkOf(r),
		"cluster-cidr":       r.Settings.ClusterCIDR,
		"service-cidr":       r.Settings.ServiceCIDR,
		"heartbeat-interval": r.Settings.HeartbeatInterval,
		"node-timeout":       r.Settings.NodeTimeout,
		"outage-timeout":     r.Settings.OutageTimeout,
		"backup-interval":    r.Settings.BackupInterval,
		"backup-credentials": r.repository.Credentials,

		// A survivor of a lost quorum still has the settings for etcd.
		"store":          nil,
		"etcd-endpoints": nil,
	})
}

// networkOf returns the network setting for the restored control plane. It is "wireguard" if either the backup or this
// host's settings use encryption, so that a restore never turns encryption off. Otherwise it is "".
func (s *server) networkOf(r restoration) string {
	if r.IsEncrypted() || s.settings.text(controlPlaneSection, "network") == "wireguard" {
		return "wireguard"
	}

	return ""
}

// restoreKey writes the backup's key for Secrets to the key file. It never replaces a different key, because the file
// may be the only copy of that key.
func (s *server) restoreKey(ctx context.Context, key string) error {
	standard := filepath.Join(s.controlPlaneDir(), controlplane.SecretKeyFile)
	path := cmp.Or(s.settings.text(controlPlaneSection, "secret-key-file"), standard)

	switch existing, err := os.ReadFile(path); {
	case key == "", strings.TrimSpace(string(existing)) == strings.TrimSpace(key):
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return localfile.WriteFile(ctx, path, []byte(key))
	case err != nil:
		return err
	default:
		return fmt.Errorf("%s holds a different key than the backup: move the file away, and try again", path)
	}
}
