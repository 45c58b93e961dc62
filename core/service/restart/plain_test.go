package restart_test

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/recorded"
)

func TestVerify_plainRunsTwoCommands(t *testing.T) {
	systemd := contract.Systemd{Dir: t.TempDir(), Plain: true}
	systemd.Add(t, "a.service", contract.SystemdUnit{Type: "simple"})
	systemd.Add(t, "fails.service", contract.SystemdUnit{Type: "simple"})
	systemd.Change(t, func(d *contract.SystemdState) { d.Units["fails.service"].Fails = 1 })
	for _, unit := range []string{"a.service", "fails.service", "missing.service"} {
		j := &memory{rec: record(restart.Ensuring, unit), open: true}
		p := restart.Pending{Journal: j, Run: systemd, Plain: true, Note: func(s string) { t.Error(s) }}
		for range 2 {
			err := p.Verify(t.Context())
			if err != nil && strings.Contains(err.Error(), "are allowed") {
				t.Error(err)
			}
			if err != nil && strings.Contains(err.Error(), "keel node restarts drop") {
				t.Errorf("advises a command that does not know the journal: %v", err)
			}
		}
		if j.open != (unit == "missing.service") {
			t.Errorf("%s: restart pending: %t", unit, j.open)
		}
	}
	if got, want := strings.Join(systemd.Log(t), ", "), "restart a.service, restart fails.service, restart fails.service"; got != want {
		t.Errorf("systemd got %s, want %s", got, want)
	}
}

func TestVerify_plainAtTheStartLimit(t *testing.T) {
	limited := unit("simple", "failed", "start-limit-hit", "old")
	machine := &recorded.Runner{Script: []recorded.Exchange{
		show("a.service", running("old")), fails(restarts("a.service"), exit(1, limitHit)), show("a.service", limited),
		show("a.service", limited), restarts("a.service"), show("a.service", running("new")),
	}}
	j := &memory{rec: record(restart.Restarting, "a.service=old"), open: true}
	p := restart.Pending{Journal: j, Run: machine, Plain: true}
	err := p.Verify(t.Context())
	if want := "systemctl reset-failed -- a.service"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want advice: %s", err, want)
	}
	if err := p.Verify(t.Context()); err != nil || j.open {
		t.Errorf("the next try: %v, still pending: %t", err, j.open)
	}
	if err := machine.Left(); err != nil {
		t.Error(err)
	}
}

func TestVerify_adviceOfTheCaller(t *testing.T) {
	machine := &recorded.Runner{Script: []recorded.Exchange{
		show("a.service", running("old")), restarts("a.service"), show("a.service", unit("simple", "inactive", "success", "new")),
	}}
	j := &memory{rec: record(restart.Restarting, "a.service=old"), open: true}
	err := restart.Pending{Journal: j, Run: machine, Plain: true, RemoveHint: "name another one"}.Verify(t.Context())
	if err == nil || !strings.Contains(err.Error(), "if the unit is meant to exit, name another one") || strings.Contains(err.Error(), "from services") {
		t.Errorf("got %v, want the caller's advice", err)
	}
}
