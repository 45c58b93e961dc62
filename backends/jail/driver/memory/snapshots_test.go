package memory_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/test/contract"
)

func TestSnapshots_contract(t *testing.T) {
	host := memory.New(time.Now)

	contract.Snapshots(t, contract.SnapshotHost{
		Driver:  host.Driver(),
		Pool:    "tank",
		Write:   func(volume string) error { return host.Write(t.Context(), volume) },
		Content: func(volume string) string { return strconv.Itoa(host.Serial(volume)) },
	})
}
