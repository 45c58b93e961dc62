package service

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/recorded"
)

// States that a booted host reaches only after minutes, or not at all.
func TestSystemd_recorded(t *testing.T) {
	printed := func(stdout string, argv ...string) recorded.Exchange {
		return recorded.Exchange{Cmd: command.Cmd{Argv: append([]string{"systemctl"}, argv...)}, Stdout: stdout}
	}
	files := printed("db.service disabled enabled\n", "list-unit-files", "--full", "--no-legend", "--", "basic.target", "db*.service")
	list := func(state string) recorded.Exchange {
		return printed("Id=-.slice\nActiveState=active\n\nId=db.service\nActiveState="+state+"\n", "show", "-p", "Id,"+systemd.StateProperties, "--", "-.slice", "db*.service")
	}
	one := printed("Id=-.slice\n\nId=db.service\nType=notify\nRemainAfterExit=no\n", "show", "-p", "Id,Type,RemainAfterExit", "--", "-.slice", "db.service")
	start := printed("", "start", "--", "db.service")
	start.Err = fmt.Errorf("run systemctl start: %w", context.DeadlineExceeded)
	down := []recorded.Exchange{files, list("inactive"), one, printed("", "daemon-reload"), start, files}
	for _, c := range []struct {
		name    string
		script  []recorded.Exchange
		changed bool
		wait    bool
		wantErr string
	}{
		{name: "it starts for a long time", script: append(down[:6:6], list("activating"), files, list("activating")), changed: true, wait: true, wantErr: "db.service is activating"},
		{name: "it is starting already", script: []recorded.Exchange{files, list("activating"), files, list("activating")}, wait: true, wantErr: "db.service is activating"},
		{name: "it is there in the end", script: append(down[:6:6], list("active"), files, list("active")), changed: true},
		{name: "nothing comes of it", script: append(down[:6:6], list("inactive"), one, files, list("inactive"), one), wantErr: context.DeadlineExceeded.Error()},
		{name: "systemctl in a chroot", wantErr: "use exec mode nsenter", script: []recorded.Exchange{
			files, printed("Running in chroot, ignoring command 'show'\n", "show", "-p", "Id,"+systemd.StateProperties, "--", "-.slice", "db*.service"),
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := t.TempDir()
			write(t, root, "run/systemd/system/x", "")
			res := run(t, root, c.script, set("db", active, "true"))
			check(t, res, c.changed, c.wantErr)
			if wait := new(drift.Wait); errors.As(res.Err, &wait) != c.wait {
				t.Errorf("got %v, want a wait: %t", res.Err, c.wait)
			}
		})
	}
}

// Every state that systemctl has now is handled; an unknown one is not guessed.
func TestEnabledAs(t *testing.T) {
	for state, want := range map[string]any{
		"enabled": true, "enabled-runtime": runtimeOnly, "disabled": false, "linked": false, "linked-runtime": false,
		"masked": false, "masked-runtime": false, "static": false, "indirect": false,
		"generated": "generated or transient", "transient": "generated or transient", "bad": "reports the state bad", "new": "reports the state new",
	} {
		got := enabledAs(state).Value
		if unknown, ok := got.(drift.Unknown); ok {
			if text, _ := want.(string); text == "" || !strings.Contains(unknown.Reason, text) {
				t.Errorf("%s: got %v, want %v", state, got, want)
			}
		} else if got != want {
			t.Errorf("%s: got %v, want %v", state, got, want)
		}
	}
}

// A unit that must not run is found and stopped under every name and in every state.
func TestSystemd_stops(t *testing.T) {
	printed := func(stdout string, argv ...string) recorded.Exchange {
		return recorded.Exchange{Cmd: command.Cmd{Argv: append([]string{"systemctl"}, argv...)}, Stdout: stdout}
	}
	list := func(state string) recorded.Exchange {
		return printed("Id=-.slice\nActiveState=active\n\nId=ssh.service\nActiveState="+state+"\n", "show", "-p", "Id,"+systemd.StateProperties, "--", "-.slice", "ss*.service")
	}
	hidden := printed("ssh.service masked enabled\n", "list-unit-files", "--full", "--no-legend", "--", "basic.target", "ss*.service")
	none := printed("dpkg.service static -\n", "list-unit-files", "--full", "--no-legend", "--", "basic.target", "ss*.service")
	lost := list("active")
	lost.Err = context.DeadlineExceeded
	// systemd 245 lists an alias like a unit.
	alias := printed("ssh.service enabled enabled\nsshd.service enabled enabled\n", "list-unit-files", "--full", "--no-legend", "--", "basic.target", "ss*.service")
	for _, c := range []struct {
		name, unit string
		mask       bool
		script     []recorded.Exchange
		changed    bool
		wantErr    string
	}{
		{name: "its file is gone while it runs", unit: "ssh", mask: true, changed: true, script: []recorded.Exchange{
			none, list("active"), printed("", "stop", "--", "ssh.service"), printed("", "mask", "--", "ssh.service"), hidden, list("inactive"),
		}},
		{name: "its file is gone, and systemd does not respond", unit: "ssh", mask: true, script: []recorded.Exchange{none, lost}, wantErr: context.DeadlineExceeded.Error()},
		{name: "it was masked while it ran", unit: "ssh", changed: true, script: []recorded.Exchange{
			hidden, list("active"), printed("", "stop", "--", "ssh.service"), hidden, list("inactive"),
		}},
		{name: "an alias of what runs", unit: "sshd", wantErr: "it is an alias", script: []recorded.Exchange{alias, list("active")}},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := t.TempDir()
			write(t, root, "run/systemd/system/x", "")
			write(t, root, packaged+"ssh.service", sleeps+install)
			write(t, root, own+"sshd.service", "-> /lib/systemd/system/ssh.service")
			params := set(c.unit, active, "false")
			if c.mask {
				params[masked] = "true"
			}
			check(t, run(t, root, c.script, params), c.changed, c.wantErr)
		})
	}
}

func TestSystemd_errorPointsToTheJournal(t *testing.T) {
	root := t.TempDir()
	write(t, root, "run/systemd/system/x", "")
	write(t, root, packaged+"ssh.service", sleeps+install)
	machine := &recorded.Runner{Script: []recorded.Exchange{
		{Cmd: command.Cmd{Argv: []string{"systemctl", "list-unit-files", "--full", "--no-legend", "--", "basic.target", "ss*.service"}}, Stdout: "ssh.service enabled enabled\n"},
		{Cmd: command.Cmd{Argv: []string{"systemctl", "show", "-p", "Id," + systemd.StateProperties, "--", "-.slice", "ss*.service"}}, Stdout: "Id=-.slice\nActiveState=active\n\nId=ssh.service\nActiveState=failed\n"},
	}}
	_, observed, err := New().Observe(t.Context(), contract.Call(t, root, machine, set("ssh", active, "false")).Request)
	if err != nil || len(observed) != 1 || observed[0].Value != false || observed[0].Display != "failed, see journalctl -u ssh.service" {
		t.Errorf("got %+v, %v", observed, err)
	}
}

func TestGroupOf_matchesItsUnit(t *testing.T) {
	for _, unit := range []string{"ssh.service", "a.service", "a@b.service", "-.mount", `a\x2db.mount`, `\x2d.mount`, "a.b.timer"} {
		if matches, _ := path.Match(groupOf(unit), unit); !matches {
			t.Errorf("%s does not match %s", groupOf(unit), unit)
		}
	}
}
