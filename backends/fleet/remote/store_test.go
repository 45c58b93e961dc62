package remote

import (
	"testing"
	"time"

	"github.com/tlspu/keel/backends/fleet/protocol"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestStoredFormats(t *testing.T) {
	d := &deployment{
		Deployment: protocol.Deployment{Commit: "0f", Time: time.Date(2027, 1, 5, 12, 0, 0, 0, time.UTC), IsUndone: true},
		Change:     7,
		Before:     "a",
	}

	statetest.Check(t, "fleet", recordFile, recordFormat(), record{Last: d, Pending: d, Reboot: &baseline{
		Services: []host.Service{{Unit: "nginx.service", InvocationID: "1f", Flaps: true, Spared: true}},
		Checks:   map[string][]string{"nginx": {"true"}},
	}})

	statetest.Check(t, "fleet", backupOf("a"), siteFormat(),
		protocol.Site{Commit: "2f", Facts: []byte("node: {}"), Files: map[string][]byte{"a.yaml": {0xff}}})
}

func TestStage_writesNothingOutsideTheSite(t *testing.T) {
	s := &server{tree: hosttest.New(t).Tree}

	err := s.stage(t.Context(), protocol.Site{Files: map[string][]byte{"../../../motd": []byte("planted")}})
	if err == nil || s.has("/etc/motd") {
		t.Errorf("got %v, and /etc/motd exists: %t", err, s.has("/etc/motd"))
	}
}
