package controlplane

import (
	"os"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/backup"
	"github.com/tlspu/keel/test/support/must"
)

func TestBackup_hasTheKeyOfSecretsOnlyInARepository(t *testing.T) {
	f := start(t)
	source := backupSource{f.server, f.term.Load()}

	archive, saved, err := source.Archive()
	if err != nil || archive.SecretKey != string(must.Get(os.ReadFile(f.settings.StateDir+"/"+SecretKeyFile))) {
		t.Errorf("a repository does not get the key: %v", err)
	}

	if current, _ := source.Version(); current != saved {
		t.Errorf("got %v after saving %v", current, saved)
	}

	if must.Get(backup.Decode(must.Get(f.settings.fetchExport(t.Context())))).SecretKey != "" {
		t.Error("a plain file has the key")
	}
}

func TestSupportOf_aRestoredControlPlane(t *testing.T) {
	for want, nodes := range map[backup.Support]map[string]int{
		backup.Undecided: {clusterapi.Alive: 1, clusterapi.Unknown: 2},
		backup.NoNodes:   {},
		backup.Minority:  {clusterapi.Alive: 2, clusterapi.Dead: 1, clusterapi.AwaitingApproval: 1},
		backup.Majority:  {clusterapi.Alive: 2, clusterapi.Unknown: 1},
	} {
		if got := supportOf(nodes, 1); got != want {
			t.Errorf("%v: got %d, want %d", nodes, got, want)
		}
	}
}

func TestBackup_isMissedByALeaderWithoutARepository(t *testing.T) {
	for _, tt := range []struct{ earlier, credentials, want string }{
		{"", "", ""},
		{clusterapi.StoreBackupWorks, "", clusterapi.StoreBackupFailed},
		{clusterapi.StoreBackupWorks, NoBackups, clusterapi.StoreBackupDisabled},
		{clusterapi.StoreBackupFailed, NoBackups, clusterapi.StoreBackupDisabled},
		{clusterapi.StoreBackupDisabled, "", clusterapi.StoreBackupDisabled},
	} {
		f := start(t, func(s *settings) { s.BackupCredentials = tt.credentials })
		leader := f.term.Load()
		leader.recordBackupState(tt.earlier, "under an earlier leader")

		if tt.want == clusterapi.StoreBackupFailed {
			go leader.backUpRegularly(f.settings)

			f.eventually(func() error { return f.metric("keel_cluster_backup_failing 1") })
		} else {
			leader.backUpRegularly(f.settings)
		}

		if got := leader.backupState(); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}
