package controlplane

import (
	"os"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/backup"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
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

	if must.Get(backup.Decode(must.Get(source.term.backup()))).SecretKey != "" {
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

func TestBackup_aFailureEndsWithItsRepository(t *testing.T) {
	leader := start(t).term.Load()

	leader.recordBackupState(clusterapi.StoreBackupFailed, "under an earlier leader")
	leader.backUpRegularly(0)
	leader.backUpRegularly(0)

	var events []clusterapi.Event
	leader.peek(func(c *cluster.Cluster) { events = c.Events().List() })

	if len(events) != 2 || events[1].Reason != clusterapi.StoreBackupResumed {
		t.Errorf("got %+v, want the failure and its end", events)
	}
}
