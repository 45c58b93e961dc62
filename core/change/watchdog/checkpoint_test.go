package watchdog

import (
	"slices"
	"testing"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/netstate"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/must"
)

// duringScript returns an update whose script is running on a host with an administrator.
func duringScript(t *testing.T) *fixture {
	f := newFixture(t)
	hosttest.Administered(t, f.root)
	f.begin(Update{})

	consulted := host.NewDraft(&f.tx.tree.View)
	who, err := access.Read(access.Source{Files: consulted})
	must.NoError(t, err)

	f.record(host.UndoRecord{Command: []string{"undo"}})
	must.NoError(t, f.tx.SetCheckpoint(t.Context(), revert.NewCheckpoint(t.Context(), f.tx.tree, who.Administrators(), consulted)))

	return f
}

func TestRevert_usesTheCheckpointOnlyAgainstALockout(t *testing.T) {
	for keys, want := range map[string]string{"": hosttest.Key(1), hosttest.Key(3): hosttest.Key(3)} {
		f := duringScript(t)
		f.write(hosttest.Keys, keys)

		if problems := f.rollBack(); problems != "" {
			t.Error(problems)
		}

		f.expectFile(hosttest.Keys, want)
		f.expectFile(f.tx.path(checkpointFile), "")
	}
}

func TestRevert_reportsADamagedCheckpoint(t *testing.T) {
	f := duringScript(t)
	f.write(f.tx.path(checkpointFile), "{")

	if f.rollBack() == "" {
		t.Error("the rollback claims to be complete")
	}

	must.NoError(t, f.tx.Close(t.Context()))
	f.expectFile(f.tx.path(checkpointFile), "")
}

func TestRevert_restoresTheKernelOnlyFromASnapshot(t *testing.T) {
	for _, snapshot := range []*netstate.Snapshot{nil, {}} {
		f := newFixture(t)
		f.begin(Update{})
		f.change("/etc/a", "new")
		must.NoError(t, f.tx.SetKernel(t.Context(), snapshot))

		if problems := f.rollBack(); problems != "" || slices.Contains(f.ran, "nft") != (snapshot != nil) {
			t.Errorf("with %v: ran %q; %s", snapshot, f.ran, problems)
		}
	}
}

func TestRevert_reportsADamagedSnapshot(t *testing.T) {
	f := duringScript(t)
	f.write(f.tx.kernelFile(), "{")

	if f.rollBack() == "" {
		t.Error("the rollback claims to be complete")
	}
}
