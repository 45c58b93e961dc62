package memory_test

import (
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/test/support/contract"
)

func TestSnapshots_contract(t *testing.T) {
	host := memory.New(t.TempDir(), time.Now)

	contract.Snapshots(t, contract.SnapshotHost{
		Driver: host.Driver(),
		Pool:   "tank",
	})
}
