package restart_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/test/support/contract"
)

// showing returns a systemd with one running unit, some of whose properties are replaced.
func showing(t *testing.T, unit string, properties map[string]string) contract.Systemd {
	s := contract.Systemd{Dir: t.TempDir()}
	s.Add(t, unit, contract.SystemdUnit{Type: "simple", Reloads: true})
	s.Change(t, func(state *contract.SystemdState) { state.Units[unit].Shows = properties })

	return s
}

func TestVerification(t *testing.T) {
	var (
		unit     = []string{"a.timer"}
		bad      = map[string]string{"LoadState": "bad-setting"}
		removed  = map[string]string{"LoadState": "not-found"}
		elapsed  = map[string]string{"SubState": "elapsed", "TimersCalendar": "{ OnCalendar=*-*-* 00:00:00 ; next_elapse=(null) }"}
		finished = map[string]string{"SubState": "elapsed", "TimersCalendar": "{ OnCalendar=2001-01-01 00:00:00 ; next_elapse=(null) }"}
	)

	for name, tt := range map[string]struct {
		unit    string
		shows   map[string]string
		check   restart.Verification
		want    string
		wantErr string
	}{
		"a bad setting":          {shows: bad, check: restart.Verification{Edited: unit}, wantErr: "bad setting"},
		"a restored bad setting": {shows: bad, check: restart.Verification{Edited: unit, Reverts: true}},
		"it worked before":       {shows: bad, check: restart.Verification{Running: unit, Reverts: true}, wantErr: "bad setting"},
		"not scheduled":          {shows: elapsed, check: restart.Verification{Edited: unit}, want: "start a.timer, restart a.timer"},
		"a single date":          {shows: finished, check: restart.Verification{Edited: unit}},
		"removed by a way back":  {shows: removed, check: restart.Verification{Edited: unit, Reverts: true}, want: "stop a.timer"},
		"removed by a change":    {shows: removed, check: restart.Verification{Edited: unit}},
		"masked since":           {shows: map[string]string{"LoadState": "masked", "ActiveState": "inactive"}, check: restart.Verification{Running: unit}},
		"sshd": {
			unit: "ssh.service", shows: removed,
			check: restart.Verification{Edited: []string{"ssh.service"}, Reverts: true},
		},
	} {
		if tt.unit == "" {
			tt.unit = unit[0]
		}

		s := showing(t, tt.unit, tt.shows)
		tt.check.Manager = command.Systemd(s)

		err := errors.Join(tt.check.Run(t.Context())...)
		if (err == nil) != (tt.wantErr == "") || !strings.Contains(fmt.Sprint(err), tt.wantErr) {
			t.Errorf("%s: got %v", name, err)
		}

		if got := strings.Join(s.Log(t), ", "); got != tt.want {
			t.Errorf("%s: ran %q", name, got)
		}
	}
}

func TestReloader_believesTheStatusOfAService(t *testing.T) {
	for status, wantErr := range map[string]bool{"Ready.": false, "Reload failed!": true} {
		synctest.Test(t, func(t *testing.T) {
			s := showing(t, "a.service", map[string]string{"StatusText": status})
			reloader := restart.NewReloader(command.Systemd(s), systemd.Verifier{}, nil, systemd.State{StatusText: "Ready."})

			if err := reloader.Reload(t.Context(), "a.service"); (err != nil) != wantErr {
				t.Errorf("%s: got %v", status, err)
			}
		})
	}
}

func TestReloader_waitsForTheVerdictOfHAProxy(t *testing.T) {
	const environ = "HAPROXY_PROCESSES=|type=w;pid=8;failedreloads=9|type=m;fd=-1;pid=7;reloads=3;failedreloads="

	for _, tt := range []struct {
		before, after, workers string
		wantErr                bool
	}{
		{before: "0", after: "1", workers: "8", wantErr: true},
		{before: "1", after: "2", workers: "8", wantErr: true},
		{before: "1", after: "0", workers: "8 9"},
	} {
		root := t.TempDir()
		contract.Files("proc/7/cmdline", "/usr/sbin/haproxy\x00-Ws", "proc/7/task/7/children", "8", "proc/7/environ", environ+tt.before)(t, root)

		files := &contract.Open(t, root).View

		synctest.Test(t, func(t *testing.T) {
			s := showing(t, "a.service", map[string]string{})
			reloader := restart.NewReloader(command.Systemd(s), systemd.Verifier{}, files, systemd.State{MainPID: 7})

			defer time.AfterFunc(3100*time.Millisecond, func() {
				contract.Files("proc/7/task/7/children", tt.workers, "proc/7/environ", environ+tt.after)(t, root)
			}).Stop()

			if err := reloader.Reload(t.Context(), "a.service"); (err != nil) != tt.wantErr {
				t.Errorf("%+v: got %v", tt, err)
			}
		})
	}
}

func TestWithUnits_reportsTheDefectOfAUnitFile(t *testing.T) {
	f := newFixture(t)
	s := showing(t, "a.timer", map[string]string{"LoadState": "bad-setting"})
	s.Change(t, func(state *contract.SystemdState) { state.Units["a-.timer"] = state.Units["a.timer"] })

	p := f.pending(s)

	root := t.TempDir()
	contract.Files("run/systemd/system/.keep", "")(t, root)
	p.View = &contract.Open(t, root).View

	for file, want := range map[string]bool{
		"/etc/systemd/system/a.timer":              true,
		"/etc/systemd/system/a.timer.d/when.conf":  true,
		"/etc/systemd/system/a-.timer.d/when.conf": false,
		"/srv/a.timer": false,
	} {
		change := restart.Change{Pending: p, Files: []string{file}}

		_, observed, err := change.WithUnits(t.Context(), nil, nil)
		if err != nil || strings.Contains(fmt.Sprint(observed), systemd.BadSetting) != want {
			t.Errorf("%s: got %v, %v", file, observed, err)
		}
	}
}

func TestPruning_restoresOnlyWhatRanBefore(t *testing.T) {
	for name, tt := range map[string]struct {
		failed             string
		ranBefore, wasDown []string
		want               string
	}{
		"a member ran":       {failed: "member.service", ranBefore: []string{"member.service"}, want: "reload a.service, start member.service"},
		"a member never ran": {failed: "member.service", ranBefore: []string{"a.service"}, want: "reload a.service"},
		"the unit ran":       {failed: "a.service", want: "restart a.service"},
		"the unit never ran": {failed: "a.service", wasDown: []string{"a.service"}},
	} {
		s := showing(t, "a.service", map[string]string{"ConsistsOf": "member.service"})
		s.Add(t, "member.service", contract.SystemdUnit{Type: "simple"})
		s.Change(t, func(state *contract.SystemdState) { state.Units[tt.failed].Active = "failed" })

		f := newFixture(t)

		p := f.pending(s)
		p.RanBefore = tt.ranBefore
		p.WasDown = tt.wasDown

		target := after(p, change{value: &f.value, do: f.write}, restart.Units{Reload: []string{"a.service"}}, nil)
		res := drift.Ensure(t.Context(), target, drift.Options{})

		log := slices.DeleteFunc(s.Log(t), func(line string) bool { return line == "daemon-reload" })
		if got := strings.Join(log, ", "); got != tt.want || res.Err != nil {
			t.Errorf("%s: ran %q, %v", name, got, res.Err)
		}
	}
}
