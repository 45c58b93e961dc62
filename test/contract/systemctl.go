package contract

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
)

// SystemctlUnits names units that may be restarted, on a machine with systemd.
type SystemctlUnits struct {
	Running   string // a simple service that is running
	Reloads   string // the same, and can be reloaded
	Oneshot   string // exits successfully, and another unit refers to it
	Forgotten string // a oneshot that exits successfully, and no unit refers to it
	Failing   string // a oneshot that fails
	Absent    string // no such unit
}

// Systemctl runs the contract that core/service/restart relies on, for systemctl and its fakes.
func Systemctl(t *testing.T, run command.Runner, u SystemctlUnits) {
	m := &systemctl{T: t, run: run}
	t.Run("a restart gives a running unit another id", func(t *testing.T) {
		before := m.show(u.Running)
		again := m.show(u.Running)
		if again["InvocationID"] != before["InvocationID"] || before["InvocationID"] == "" {
			t.Errorf("two queries: ids %q and %q, want one id", before["InvocationID"], again["InvocationID"])
		}

		m.restart(u.Running, 0, "")

		want(t, m.show(u.Running), "LoadState=loaded", "ActiveState=active", "Type=simple",
			"InvocationID!="+before["InvocationID"], "InvocationID!=")
	})

	t.Run("stop and start, and a list of all units of a type that are not inactive", func(t *testing.T) {
		before := m.show(u.Running)

		for _, verb := range []string{"start", "stop", "stop", "start"} {
			m.act(0, "", verb, "--", u.Running)

			out, err := run.Run(t.Context(), command.Cmd{
				Query: true,
				Argv:  []string{"systemctl", "show", "-p", "Id,ActiveState", "--", "-.slice", "*.service"},
			})

			blocks := strings.Split(strings.TrimSuffix(string(out), "\n"), "\n\n")
			listed := slices.Contains(blocks[1:], "Id="+u.Running+"\nActiveState=active")
			if err != nil || blocks[0] != "Id=-.slice\nActiveState=active" || listed != (verb == "start") {
				t.Errorf("after a %s of %s: got %v and %q", verb, u.Running, err, blocks)
			}
		}

		want(t, m.show(u.Running), "InvocationID!="+before["InvocationID"])
	})

	t.Run("a reload of a unit keeps the id, and can be seen", func(t *testing.T) {
		before := m.show(u.Reloads)
		want(t, before, "ActiveState=active", "CanReload=yes", "ReloadResult=success")
		m.act(0, "", "daemon-reload")
		want(t, m.show(u.Reloads), "StateChangeTimestampMonotonic="+before["StateChangeTimestampMonotonic"])
		m.act(0, "", "reload", "--", u.Reloads)

		want(t, m.show(u.Reloads), "ActiveState=active", "InvocationID="+before["InvocationID"],
			"StateChangeTimestampMonotonic!="+before["StateChangeTimestampMonotonic"], "ReloadResult=success")

		m.act(0, "", "stop", "--", u.Reloads)
		m.act(1, u.Reloads+" is not active, cannot reload.", "reload", "--", u.Reloads)
		m.act(0, "", "start", "--", u.Reloads)
		want(t, m.show(u.Running), "CanReload=no")

		refusal := "Failed to reload " + u.Running + ": Job type reload is not applicable for unit " + u.Running + "."
		m.act(3, refusal, "reload", "--", u.Running)
	})

	t.Run("a masked unit keeps running, and is neither restarted nor reloaded", func(t *testing.T) {
		before := m.show(u.Reloads)
		m.act(0, "", "mask", "--", u.Reloads)

		for _, verb := range []string{"restart", "reload", "start"} {
			m.act(1, "Failed to "+verb+" "+u.Reloads+": Unit "+u.Reloads+" is masked.", verb, "--", u.Reloads)
		}

		want(t, m.show(u.Reloads), "LoadState=masked", "ActiveState=active", "CanReload=no",
			"InvocationID="+before["InvocationID"])

		m.act(0, "", "unmask", "--", u.Reloads)
		want(t, m.show(u.Reloads), "LoadState=loaded", "ActiveState=active", "CanReload=yes",
			"InvocationID="+before["InvocationID"])
	})

	t.Run("a daemon-reload keeps the id, and can be seen", func(t *testing.T) {
		before := m.show(u.Running)
		initial := m.manager()

		_, err := run.Run(t.Context(), command.Cmd{Argv: []string{"systemctl", "daemon-reload"}})
		if err != nil {
			t.Error(err)
		}

		want(t, m.show(u.Running), "ActiveState=active", "InvocationID="+before["InvocationID"])
		want(t, m.manager(), "Version="+initial["Version"], "Version!=",
			"UnitsLoadTimestampMonotonic!="+initial["UnitsLoadTimestampMonotonic"])
		want(t, initial, "UnitsLoadTimestampMonotonic!=")
	})

	t.Run("a oneshot", func(t *testing.T) {
		before := m.show(u.Oneshot)
		m.restart(u.Oneshot, 0, "")

		want(t, m.show(u.Oneshot), "LoadState=loaded", "ActiveState=inactive", "Type=oneshot", "Result=success",
			"InvocationID!="+before["InvocationID"], "InvocationID!=")
	})

	t.Run("a oneshot that is forgotten has no id", func(t *testing.T) {
		m.restart(u.Forgotten, 0, "")

		want(t, m.show(u.Forgotten), "LoadState=loaded", "ActiveState=inactive", "Type=oneshot", "Result=success",
			"InvocationID=", "ConditionTimestampMonotonic=0")
	})

	t.Run("a unit that fails has a new id", func(t *testing.T) {
		before := m.show(u.Failing)
		m.restart(u.Failing, 1, "Job for "+u.Failing+" failed because the control process exited with error code.")

		want(t, m.show(u.Failing), "LoadState=loaded", "ActiveState=failed", "Result=exit-code",
			"InvocationID!="+before["InvocationID"], "InvocationID!=")
	})

	t.Run("a unit may be started again as often as before", func(t *testing.T) {
		for unit, code := range map[string]int{u.Running: 0, u.Failing: 0, u.Absent: 1} {
			notLoaded := "Failed to reset failed state of unit " + unit + ": Unit " + unit + " not loaded."
			m.act(code, notLoaded, "reset-failed", "--", unit)
		}
	})

	t.Run("no such unit", func(t *testing.T) {
		want(t, m.show(u.Absent), "LoadState=not-found", "ActiveState=inactive", "InvocationID=")
		m.restart(u.Absent, 5, "Failed to restart "+u.Absent+": Unit "+u.Absent+" not found.")
	})
}

type systemctl struct {
	*testing.T
	run command.Runner
}

// show returns a unit's properties as systemctl prints them.
func (m *systemctl) show(unit string) map[string]string {
	m.Helper()

	const names = "LoadState,ActiveState,Type,Result,ConditionResult,ConditionTimestampMonotonic," +
		"InvocationID,CanReload,StateChangeTimestampMonotonic,ReloadResult"

	return m.properties(names, "--", unit)
}

// manager returns properties of systemd itself.
func (m *systemctl) manager() map[string]string {
	m.Helper()
	return m.properties("Version,UnitsLoadTimestampMonotonic")
}

func (m *systemctl) properties(args ...string) map[string]string {
	m.Helper()

	out, err := m.run.Run(m.Context(), command.Cmd{
		Query: true,
		Argv:  append([]string{"systemctl", "show", "-p"}, args...),
	})
	if err != nil {
		m.Error(err)
	}

	props := map[string]string{}
	for line := range strings.Lines(string(out)) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		props[key] = value
	}

	return props
}

func (m *systemctl) restart(unit string, code int, stderr string) {
	m.Helper()
	m.act(code, stderr, "restart", "--", unit)
}

// act runs systemctl and checks its exit code and, if that is not 0, standard error.
func (m *systemctl) act(code int, stderr string, args ...string) {
	m.Helper()
	_, err := m.run.Run(m.Context(), command.Cmd{Argv: append([]string{"systemctl"}, args...)})
	if code == 0 {
		if err != nil {
			m.Errorf("%s: %v", args[0], err)
		}
		return
	}

	exit, exited := errors.AsType[*command.ExitError](err)
	if !exited || exit.Code != code || !strings.HasPrefix(exit.Stderr, stderr) {
		m.Errorf("%s: got %v, want exit code %d and %q", args[0], err, code, stderr)
	}
}

// want checks properties given as KEY=VALUE and KEY!=VALUE.
func want(t *testing.T, props map[string]string, properties ...string) {
	t.Helper()

	for _, p := range properties {
		key, value, _ := strings.Cut(p, "=")
		key, negated := strings.CutSuffix(key, "!")

		got, ok := props[key]
		equal := got == value
		if !ok || equal == negated {
			t.Errorf("got %s=%q (there: %t), want %s", key, got, ok, p)
		}
	}
}
