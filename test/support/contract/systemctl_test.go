package contract

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSystemd_contract(t *testing.T) {
	s := Systemd{Dir: t.TempDir()}
	s.Add(t, "ok.service", SystemdUnit{Type: "simple"})
	s.Add(t, "reloads.service", SystemdUnit{Type: "simple", Reloads: true})
	s.Add(t, "one.service", SystemdUnit{Type: "oneshot"})
	s.Add(t, "forgotten.service", SystemdUnit{Type: "oneshot", Forgotten: true})
	s.Add(t, "bad.service", SystemdUnit{Type: "oneshot", Fails: 1})
	Systemctl(t, s, SystemctlUnits{
		Running: "ok.service", Reloads: "reloads.service", Oneshot: "one.service", Forgotten: "forgotten.service", Failing: "bad.service", Absent: "missing.service",
	})
	want := []string{"restart ok.service", "start ok.service", "stop ok.service", "stop ok.service", "start ok.service",
		"daemon-reload", "reload reloads.service", "stop reloads.service", "start reloads.service", "mask reloads.service", "unmask reloads.service", "daemon-reload", "restart one.service", "restart forgotten.service", "restart bad.service"}
	if diff := cmp.Diff(want, s.Log(t)); diff != "" {
		t.Errorf("log (-want +got):\n%s", diff)
	}
}
