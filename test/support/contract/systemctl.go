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
	s := &systemctl{T: t, run: run}
	t.Run("a restart gives a running unit another id", func(t *testing.T) {
		before := s.show(u.Running)
		again := s.show(u.Running)
		if again["InvocationID"] != before["InvocationID"] || before["InvocationID"] == "" {
			t.Errorf("two queries: ids %q and %q, want one id", before["InvocationID"], again["InvocationID"])
		}

		s.restart(u.Running, 0, "")

		want(t, s.show(u.Running), "LoadState=loaded", "ActiveState=active", "Type=simple",
			"InvocationID!="+before["InvocationID"], "InvocationID!=")
	})

	t.Run("stop and start, and a list of all units of a type that are not inactive", func(t *testing.T) {
		before := s.show(u.Running)

		for _, verb := range []string{"start", "stop", "stop", "start"} {
			s.act(0, "", verb, "--", u.Running)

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

		want(t, s.show(u.Running), "InvocationID!="+before["InvocationID"])
	})

	t.Run("a reload of a unit keeps the id, and can be seen", func(t *testing.T) {
		before := s.show(u.Reloads)
		want(t, before, "ActiveState=active", "CanReload=yes", "ReloadResult=success")
		s.act(0, "", "daemon-reload")
		want(t, s.show(u.Reloads), "StateChangeTimestampMonotonic="+before["StateChangeTimestampMonotonic"])
		s.act(0, "", "reload", "--", u.Reloads)

		want(t, s.show(u.Reloads), "ActiveState=active", "InvocationID="+before["InvocationID"],
			"StateChangeTimestampMonotonic!="+before["StateChangeTimestampMonotonic"], "ReloadResult=success")

		s.act(0, "", "stop", "--", u.Reloads)
		s.act(1, u.Reloads+" is not active, cannot reload.", "reload", "--", u.Reloads)
		s.act(0, "", "start", "--", u.Reloads)
		want(t, s.show(u.Running), "CanReload=no")

		refusal := "Failed to reload " + u.Running + ": Job type reload is not applicable for unit " + u.Running + "."
		s.act(3, refusal, "reload", "--", u.Running)
	})

	t.Run("a masked unit keeps running, and is neither restarted nor reloaded", func(t *testing.T) {
		before := s.show(u.Reloads)
		s.act(0, "", "mask", "--", u.Reloads)

		for _, verb := range []string{"restart", "reload", "start"} {
			s.act(1, "Failed to "+verb+" "+u.Reloads+": Unit "+u.Reloads+" is masked.", verb, "--", u.Reloads)
		}

		want(t, s.show(u.Reloads), "LoadState=masked", "ActiveState=active", "CanReload=no",
			"InvocationID="+before["InvocationID"])

		s.act(0, "", "unmask", "--", u.Reloads)
		want(t, s.show(u.Reloads), "LoadState=loaded", "ActiveState=active", "CanReload=yes",
			"InvocationID="+before["InvocationID"])
	})

	t.Run("a daemon-reload keeps the id, and can be seen", func(t *testing.T) {
		before := s.show(u.Running)
		initial := s.manager()

		_, err := run.Run(t.Context(), command.Cmd{Argv: []string{"systemctl", "daemon-reload"}})
		if err != nil {
			t.Error(err)
		}

		want(t, s.show(u.Running), "ActiveState=active", "InvocationID="+before["InvocationID"])
		want(t, s.manager(), "Version="+initial["Version"], "Version!=",
			"UnitsLoadTimestampMonotonic!="+initial["UnitsLoadTimestampMonotonic"])
		want(t, initial, "UnitsLoadTimestampMonotonic!=")
	})

	t.Run("a oneshot", func(t *testing.T) {
		before := s.show(u.Oneshot)
		s.restart(u.Oneshot, 0, "")

		want(t, s.show(u.Oneshot), "LoadState=loaded", "ActiveState=inactive", "Type=oneshot", "Result=success",
			"InvocationID!="+before["InvocationID"], "InvocationID!=")
	})

	t.Run("a oneshot that is forgotten has no id", func(t *testing.T) {
		s.restart(u.Forgotten, 0, "")

		want(t, s.show(u.Forgotten), "LoadState=loaded", "ActiveState=inactive", "Type=oneshot", "Result=success",
			"InvocationID=", "ConditionTimestampMonotonic=0")
	})

	t.Run("a unit that fails has a new id", func(t *testing.T) {
		before := s.show(u.Failing)
		s.restart(u.Failing, 1, "Job for "+u.Failing+" failed because the control process exited with error code.")

		want(t, s.show(u.Failing), "LoadState=loaded", "ActiveState=failed", "Result=exit-code",
			"InvocationID!="+before["InvocationID"], "InvocationID!=")
	})

	t.Run("a unit may be started again as often as before", func(t *testing.T) {
		for unit, code := range map[string]int{u.Running: 0, u.Failing: 0, u.Absent: 1} {
			notLoaded := "Failed to reset failed state of unit " + unit + ": Unit " + unit + " not loaded."
			s.act(code, notLoaded, "reset-failed", "--", unit)
		}
	})

	t.Run("no such unit", func(t *testing.T) {
		want(t, s.show(u.Absent), "LoadState=not-found", "ActiveState=inactive", "InvocationID=")
		s.restart(u.Absent, 5, "Failed to restart "+u.Absent+": Unit "+u.Absent+" not found.")
	})
}

type systemctl struct {
	*testing.T
	run command.Runner
}

// show returns a unit's properties as systemctl prints them.
func (s *systemctl) show(unit string) map[string]string {
	s.Helper()

	const names = "LoadState,ActiveState,Type,Result,ConditionResult,ConditionTimestampMonotonic," +
		"InvocationID,CanReload,StateChangeTimestampMonotonic,ReloadResult"

	return s.properties(names, "--", unit)
}

// manager returns properties of systemd itself.
func (s *systemctl) manager() map[string]string {
	s.Helper()
	return s.properties("Version,UnitsLoadTimestampMonotonic")
}

func (s *systemctl) properties(args ...string) map[string]string {
	s.Helper()

	out, err := s.run.Run(s.Context(), command.Cmd{
		Query: true,
		Argv:  append([]string{"systemctl", "show", "-p"}, args...),
	})
	if err != nil {
		s.Error(err)
	}

	props := map[string]string{}
	for line := range strings.Lines(string(out)) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		props[key] = value
	}

	return props
}

func (s *systemctl) restart(unit string, code int, stderr string) {
	s.Helper()
	s.act(code, stderr, "restart", "--", unit)
}

// act runs systemctl and checks its exit code and, if that is not 0, standard error.
func (s *systemctl) act(code int, stderr string, args ...string) {
	s.Helper()
	_, err := s.run.Run(s.Context(), command.Cmd{Argv: append([]string{"systemctl"}, args...)})
	if code == 0 {
		if err != nil {
			s.Errorf("%s: %v", args[0], err)
		}
		return
	}

	exit, exited := errors.AsType[*command.ExitError](err)
	if !exited || exit.Code != code || !strings.HasPrefix(exit.Stderr, stderr) {
		s.Errorf("%s: got %v, want exit code %d and %q", args[0], err, code, stderr)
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
