package revert

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/parts"
)

// verbs describes a plan. A star marks an action that overwrites a later change.
func verbs(p *Plan) string {
	var all []string

	for _, a := range p.Actions() {
		if a.Overwrites {
			all = append(all, string(a.Verb)+"*")
		} else {
			all = append(all, string(a.Verb))
		}
	}

	return strings.Join(all, " ")
}

func (f *fixture) chmod(name string, mode fs.FileMode) {
	_, err := f.Tree.WithUndo(f.T.Context(), f).Chattr(name, host.Attr{Mode: &mode})
	f.Must(errors.Join(err, f.log.Seal(f.T.Context())))
}

func (f *fixture) addCommand(line string) { f.add(host.UndoRecord{Command: strings.Fields(line)}) }

// addAccount records what a tool would do. The test changes the files itself.
func (f *fixture) addAccount(line string) {
	change, err := tools.Predict(f.Tree, strings.Fields(line))
	f.Must(err)
	f.add(host.UndoRecord{Account: change})
}

func (f *fixture) editedByHand() {
	f.Must(f.Put(f, "/a", "new"))
	f.Write("/a", "by hand")
}

func TestPlan_decisions(t *testing.T) {
	needed := Options{Needed: func(*host.UndoRecord) string { return "b declares it" }}

	for name, tt := range map[string]struct {
		options Options
		history func(*fixture)
		want    string // by Mode
	}{
		"restored by hand": {want: "||", history: func(f *fixture) {
			f.Must(errors.Join(f.Put(f, "/a", "new"), f.Put(f, "/a", "newer")))
			f.Write("/a", "old\n")
		}},
		"a file that another needs": {options: needed, want: "keep|remove|remove", history: func(f *fixture) {
			f.Must(f.Put(f, "/b", ""))
		}},
		"content that another needs": {options: needed, want: "restore|restore|restore", history: func(f *fixture) {
			f.Must(f.Put(f, "/a", ""))
		}},
		"the mode of what is a symlink now": {want: "leave|leave|leave", history: func(f *fixture) {
			f.chmod("/a", 0o600)
			f.Must(errors.Join(os.Remove(f.Root+"/a"), os.Symlink("etc/shadow", f.Root+"/a")))
		}},
		"a later mode": {want: "keep|restore*|restore", history: func(f *fixture) {
			f.chmod("/a", 0o600)
			f.Must(os.Chmod(f.Root+"/a", 0o400))
		}},
		"a directory in the place of a file": {want: "keep|restore*|restore*", history: func(f *fixture) {
			f.Must(errors.Join(f.Put(f, "/a", ""), os.Remove(f.Root+"/a"), os.Mkdir(f.Root+"/a", 0o755)))
		}},
		"removed after a command": {want: "keep|restore*|restore*", history: func(f *fixture) {
			f.byCommand("/a", "new")
			f.Must(os.Remove(f.Root + "/a"))
		}},
		"lines in a file that Keel wrote whole": {want: "keep|restore*|restore*", history: func(f *fixture) {
			f.log.Limits.Result = 99
			f.Must(f.Put(f, "/a", "old\nnew\n"))
			f.Write("/a", "old\nnew\nlater\n")
		}},
		"a shared file that has grown too large": {want: "keep|restore*|restore*", history: func(f *fixture) {
			f.shared = true
			f.Must(errors.Join(f.Put(f, "/a", "old\nnew\n"), os.Truncate(f.Root+"/a", maxText+1)))
		}},
		"a new shared file": {want: "restore|restore|restore", history: func(f *fixture) {
			f.shared = true
			f.Must(f.Put(f, "/b", "new\n"))
			f.Write("/b", "new\nlater\n")
		}},
		"a setting without a copy": {want: "keep impossible|keep impossible|run impossible", history: func(f *fixture) {
			f.log.Limits.Backup = 1
			f.Must(f.Put(f, "/a", "new"))
			f.addCommand("unload")
		}},
		"what does not depend on a kept file": {want: "run run remove keep run|run run remove restore* run|run run remove restore* run", history: func(f *fixture) {
			f.editedByHand()
			f.Must(f.Put(f, "/b", ""))
			f.add(host.UndoRecord{Command: []string{"reload"}, Deferred: true})
			f.add(host.UndoRecord{Command: []string{"unload"}, Document: "other"})
			f.Must(f.log.Record(f.T.Context(), host.Change{UndoRecord: host.UndoRecord{Command: []string{"unload"}, Subject: "other"}}))
		}},
		"a package that was not installed after all": {want: "||", history: func(f *fixture) {
			f.add(host.UndoRecord{Irreversible: "package a"})
			f.add(host.UndoRecord{Void: true})
		}},
		"a unit in a chroot": {options: Options{Offline: true}, want: "run impossible impossible|run impossible impossible|run impossible impossible", history: func(f *fixture) {
			f.addCommand("ufw enable")
			f.addCommand("systemctl stop a")
			f.addCommand("systemctl disable a")
		}},
		"an import": {options: Options{NoReruns: "why"}, want: "impossible run|impossible run|impossible run", history: func(f *fixture) {
			f.addCommand("unload")
			f.add(host.UndoRecord{Command: []string{"import"}, Rerun: true})
		}},
		"rules that a snapshot has": {want: "impossible|impossible|", history: func(f *fixture) {
			f.add(host.UndoRecord{Irreversible: "command load", InSnapshot: true})
		}},
		"a superseded setting": {options: Options{Superseded: map[string]string{"setting": "why"}}, want: "keep|run|run", history: func(f *fixture) {
			f.addCommand("unload")
		}},
		"a tool that never ran": {want: "||", history: func(f *fixture) {
			f.addAccount("usermod -s /bin/bash -- dana")
		}},
		"a shell": {want: "restore|restore|restore", history: func(f *fixture) {
			f.addAccount("usermod -s /bin/bash -- dana")
			f.Replace("/etc/passwd", "dana:/bin/sh", "dana:/bin/bash")
		}},
		"a later shell beside a group": {want: "restore|restore*|restore*", history: func(f *fixture) {
			f.addAccount("usermod -s /bin/bash -G adm -- dana")
			f.Replace("/etc/passwd", "dana:/bin/sh", "dana:/bin/zsh")
			f.Replace("/etc/group", "adm:x:4:", "adm:x:4:dana")
		}},
		"a later shell beside a key": {want: "remove keep|remove restore*|remove restore*", history: func(f *fixture) {
			f.addAccount("usermod -s /bin/bash -- dana")
			f.Must(f.Put(f, "/home/dana/key", ""))
			f.Replace("/etc/passwd", "dana:/bin/sh", "dana:/bin/zsh")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			tt.history(f)

			for mode, want := range strings.Split(tt.want, "|") {
				tt.options.Mode = Mode(mode)

				if got := verbs(f.plan(tt.options)); got != want {
					t.Errorf("in mode %d: got %q, want %q", mode, got, want)
				}
			}
		})
	}
}

func TestPlan_reportsWhatItCannotUndo(t *testing.T) {
	f := newFixture(t)
	f.add(host.UndoRecord{Irreversible: "package a"})

	f.ExpectError(f.revert(Options{}), "cannot be undone: package a")
}

func TestPlan_showsTheGuardItsAccounts(t *testing.T) {
	f := newFixture(t)
	f.addAccount("usermod -G sudo -- dana")
	f.Replace("/etc/group", "27:ops", "27:dana")

	if groups, err := f.plan(Options{}).Draft().Read("/etc/group", 999); !strings.Contains(string(groups), "27:\n") {
		t.Errorf("it predicts %q, %v", groups, err)
	}
}

func TestPlan_looksForFilesUnlessAHomeReservesTheUID(t *testing.T) {
	parts.Need(t, "root")

	for ids, want := range map[[2]int]bool{{1001, 1001}: false, {1001, 1002}: true, {999, 999}: true} {
		f := newFixture(t)
		f.Replace("/etc/passwd", "dana:x:1001", fmt.Sprint("dana:x:", ids[0]))
		f.Must(os.Chown(f.Root+"/home/dana", ids[1], 0))

		created, _ := tools.Account{Kind: tools.User, Name: "dana"}.Read(f.Tree)
		f.add(host.UndoRecord{Account: &host.AccountState{Kind: tools.User, Name: "dana", After: created}})

		if got := f.plan(Options{}).Actions()[0].mustOwnNothing; got != want {
			t.Errorf("UID and owner %d: got %t", ids, got)
		}
	}
}

func TestPlan_forceLeavesKeelsLaterRecords(t *testing.T) {
	f := newFixture(t)
	f.byCommand(own, "first")
	f.Must(f.log.Seal(t.Context()))
	f.Write(own, "later")

	f.Must(f.revert(Options{Mode: Overwrite}))
	f.Expect(own, "later")

	f.Must(f.revert(Options{Mode: Rollback}))
	f.Expect(own, "missing")
}

func TestPlan_aRollbackRecordsWhatItOverwrites(t *testing.T) {
	f := newFixture(t)
	f.editedByHand()
	f.Must(f.Put(f, "/b", ""))

	var recorded []string
	recorder := host.RecorderFunc(func(_ context.Context, c host.Change) error {
		recorded = append(recorded, c.Path())
		return nil
	})

	p := f.plan(Options{Mode: Rollback, Recorder: recorder, OnlyOverwritten: true})
	p.ApplyEarly(t.Context())

	if got := fmt.Sprint(recorded, p.Overwritten()); got != "[/a] [/a]" {
		t.Errorf("recorded and named: %s", got)
	}
}

func TestPlan_theUndoOfASecretIsSecret(t *testing.T) {
	f := newFixture(t)
	f.add(host.UndoRecord{Command: []string{"logout"}, Redo: []string{"login", "hunter2"}, Secret: true})

	var back host.Change
	f.Must(f.revert(Options{Recorder: host.RecorderFunc(func(_ context.Context, c host.Change) error {
		back = c
		return nil
	})}))

	if !back.Secret || len(back.Command) != 2 {
		t.Errorf("got %+v", back.UndoRecord)
	}
}

func TestPlan_runsCommandsOnTheRestoredFiles(t *testing.T) {
	f := newFixture(t)
	f.Must(f.Put(f, "/a", "new"))
	f.add(host.UndoRecord{Command: []string{"repeated"}, Deferred: true, Repeat: true})
	f.add(host.UndoRecord{Command: []string{"last"}, Deferred: true, Repeat: true})
	f.add(host.UndoRecord{Command: []string{"deferred"}, Deferred: true})

	f.OnCommand = func(command.Cmd) ([]byte, error) {
		f.Expect("/a", "old\n")
		return nil, fs.ErrInvalid
	}

	p := f.plan(Options{})
	p.Apply(t.Context(), nil)
	f.ExpectError(errors.Join(p.Problems()...), fs.ErrInvalid.Error())

	if f.Ran() != "deferred; repeated; last" || !p.Actions()[1].Stays() {
		t.Errorf("ran %q", f.Ran())
	}
}

func TestUnits_readTheRestoredFiles(t *testing.T) {
	f := newFixture(t)
	f.Systemd.Add(t, "reloaded.service", contract.SystemdUnit{Type: "simple", Reloads: true})
	f.Systemd.Add(t, "ssh.service", contract.SystemdUnit{Type: "simple"})
	f.Systemd.Change(t, func(s *contract.SystemdState) { s.Units["ssh.service"].Active = "failed" })

	units := &Units{Run: f, Listed: restart.Units{Reload: []string{"reloaded.service"}}, Active: []string{"ssh.service"}}
	f.Must(errors.Join(f.plan(Options{}).Apply(t.Context(), units)...))

	f.Systemd.Change(t, func(s *contract.SystemdState) {
		if s.Loads != 1 || s.Units["ssh.service"].Active != "active" || s.Units["reloaded.service"].Starts != 1 {
			t.Errorf("systemd got %q", s.Log)
		}
	})
}

func TestIsIntact_notIfAnyBitWouldExposeLaterContent(t *testing.T) {
	for _, bit := range []fs.FileMode{0, 0o100, 0o040, 0o020, 0o004, 0o002, fs.ModeSetuid, fs.ModeSetgid} {
		if got := isIntact(&host.FileState{Mode: 0o600 | bit}, host.Fingerprint{Mode: 0o600}, host.Fingerprint{Mode: 0o600, SHA256: "later"}); got != (bit == 0) {
			t.Errorf("%v: got %t", bit, got)
		}
	}
}

func TestDescribeCommand_withholdsASecretWithoutASubject(t *testing.T) {
	for repeat, want := range map[bool]string{false: "the undo of a command", true: "a command again"} {
		if got := DescribeCommand(&host.UndoRecord{Command: []string{"hunter2"}, Secret: true, Repeat: repeat}, false); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestDecide_onlyPruningKeepsARevocation(t *testing.T) {
	f := newFixture(t)
	f.Must(f.Put(f, hosttest.Keys, ""))

	records, err := f.log.Records()
	f.Must(err)

	for mode, want := range map[Mode]Verb{KeepLater: Restore, Prune: Keep} {
		for _, c := range []Change{{Record: records[0]}, {Edit: &Edit{Path: hosttest.Keys, Before: []byte(hosttest.Key(1))}}} {
			if d, err := Decide(mode, host.NewDraft(&f.Tree.View), c); d.Verb != want || err != nil {
				t.Errorf("mode %d: got %+v, %v", mode, d, err)
			}
		}
	}
}

func TestDecide_onlyPruningKeepsARestrictionOfSSHD(t *testing.T) {
	f := newFixture(t)
	f.Write("/etc/ssh/sshd_config", "Include /etc/ssh/sshd_config.d/*.conf\n")
	f.Write("/etc/ssh/sshd_config.d/other.conf", "")
	f.Must(f.Put(f, "/etc/ssh/sshd_config.d/users.conf", "AllowUsers admin\n"))

	records, err := f.log.Records()
	f.Must(err)

	for mode, want := range map[Mode]Verb{KeepLater: Remove, Prune: Keep} {
		if d, err := Decide(mode, host.NewDraft(&f.Tree.View), Change{Record: records[0]}); d.Verb != want || err != nil {
			t.Errorf("mode %d: got %+v, %v", mode, d, err)
		}
	}
}

func TestUnits_leaveDownWhatTheChangeHadStarted(t *testing.T) {
	for started, want := range map[string]string{"app": "failed", "other": "active"} {
		f := newFixture(t)
		f.Systemd.Add(t, "app.service", contract.SystemdUnit{Type: "simple"})
		f.Systemd.Change(t, func(s *contract.SystemdState) { s.Units["app.service"].Active = "failed" })
		f.add(host.UndoRecord{Command: []string{"stop"}, Redo: []string{"systemctl", "start", "--", started}})

		p := f.plan(Options{})
		listed := restart.Units{Restart: []string{"app.service"}}

		shown := p.Actions()[0].Object + "; " + p.WithoutStopped(listed).String()
		if !strings.HasPrefix(shown, "systemctl stop -- "+started) || strings.Contains(shown, "restart") != (want == "active") {
			t.Errorf("the plan shows %s", shown)
		}

		p.Apply(t.Context(), &Units{Run: f, Listed: listed, Ran: []string{"app.service"}})

		f.Systemd.Change(t, func(s *contract.SystemdState) {
			if got := s.Units["app.service"].Active; got != want {
				t.Errorf("after the start of %s: app is %s", started, got)
			}
		})
	}
}

func TestUnits_startWhatRanBeforeTheFirstAttempt(t *testing.T) {
	f := newFixture(t)
	f.Systemd.Add(t, "app.service", contract.SystemdUnit{})

	f.add(host.UndoRecord{Command: []string{"first"}, Source: []byte(`{"running":["app.service"]}`)})
	f.add(host.UndoRecord{Command: []string{"stop"}, Redo: []string{"systemctl", "start", "--", "app"}})
	f.Must(errors.Join(f.plan(Options{}).Apply(t.Context(), &Units{Run: f, Ran: []string{"app.service"}})...))

	if log := f.Systemd.Log(t); !slices.Contains(log, "start app.service") {
		t.Errorf("ran %q", log)
	}
}

func TestUnits_runAOneshotAgain(t *testing.T) {
	job := []string{"job.service"}

	for name, tt := range map[string]struct {
		units           Units
		restarts, fails bool
	}{
		"it has finished":         {restarts: true, fails: true},
		"it had failed before":    {units: Units{Failed: job}, restarts: true},
		"somebody has stopped it": {units: Units{Ran: job}},
	} {
		f := newFixture(t)
		f.Systemd.Add(t, job[0], contract.SystemdUnit{Type: "oneshot", Fails: 9})

		tt.units.Run = f
		tt.units.Listed.Restart = job

		err := errors.Join(f.plan(Options{}).Apply(t.Context(), &tt.units)...)
		if log := f.Systemd.Log(t); slices.Contains(log, "restart job.service") != tt.restarts || (err != nil) != tt.fails {
			t.Errorf("%s: ran %q, %v", name, log, err)
		}
	}
}

func TestDecide_accountsForUndoAndPruning(t *testing.T) {
	for back, want := range map[string][2]Verb{
		"usermod -s /bin/bash -- dana": {Restore, Restore},
		"usermod -g sudo -- dana":      {Restore, Keep},
		"useradd -- eve":               {Restore, Keep},
		"groupadd -- web":              {Restore, Restore},
		"groupdel -- adm":              {Remove, Remove},
		"groupdel -- sudo":             {Keep, Keep},
		"groupdel -- dana":             {Keep, Keep},
	} {
		f := newFixture(t)

		change, err := tools.Predict(f.Tree, strings.Fields(back))
		f.Must(err)

		change.Before, change.After = change.After, change.Before

		for i, mode := range []Mode{KeepLater, Prune} {
			d, err := Decide(mode, host.NewDraft(&f.Tree.View), Change{Record: &host.UndoRecord{Account: change}})
			if d.Verb != want[i] || err != nil {
				t.Errorf("%s in mode %d: got %+v, %v", back, mode, d, err)
			}
		}
	}
}

func TestDecide_pruningAcceptsThatADirectoryIsGone(t *testing.T) {
	removal := &host.UndoRecord{File: &host.FileState{Path: []byte("/gone/a")}, After: &host.Fingerprint{Absent: true}}

	if got, err := Decide(Prune, host.NewDraft(&newFixture(t).Tree.View), Change{Record: removal}); got.Verb != Keep {
		t.Errorf("got %+v, %v", got, err)
	}
}
