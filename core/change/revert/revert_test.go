package revert

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/hosttest"
)

const (
	logDir = "/var/lib/keel/undo"
	own    = "/var/lib/keel/own"
)

type fixture struct {
	*hosttest.Fake
	log    *host.UndoLog
	shared bool
}

func newFixture(t *testing.T) *fixture {
	h := hosttest.New(t)
	h.Write("/a", "old\n")

	return &fixture{Fake: h, log: h.Tree.UndoLog(logDir)}
}

func (f *fixture) Record(ctx context.Context, c host.Change) error {
	if f.shared {
		c = c.AsShared()
	}

	c.Subject = "setting"

	return f.log.Record(ctx, c)
}

func (f *fixture) add(r host.UndoRecord) { f.Must(f.Record(f.T.Context(), host.Change{UndoRecord: r})) }

// byCommand changes a file without a seal.
func (f *fixture) byCommand(name, content string) {
	f.Must(f.Tree.Preserve(f.T.Context(), f, host.Follow, name))
	f.Write(name, content)
}

func (f *fixture) plan(o Options) *Plan {
	records, err := f.log.Records()
	f.Must(err)

	o.Tree = f.Tree
	o.Run = f

	return New(f.T.Context(), o, records)
}

// revert returns the problems.
func (f *fixture) revert(o Options) error {
	p := f.plan(o)
	p.Apply(f.T.Context(), nil)

	return errors.Join(p.Problems()...)
}

func TestPlan_laterChangesToAFile(t *testing.T) {
	const written = "old\nnew\n"

	for name, tt := range map[string]struct {
		shared bool
		later  string
		mode   fs.FileMode
		want   [3]string // by Mode
	}{
		"none":                  {false, written, 0o644, [3]string{"old\n", "old\n", "old\n"}},
		"edited":                {false, written + "x\n", 0o644, [3]string{written + "x\n", "old\n", "old\n"}},
		"made private":          {false, written, 0o600, [3]string{written, "old\n", "old\n"}},
		"shared":                {true, written + "x\n", 0o644, [3]string{"old\nx\n", "old\nx\n", "old\nx\n"}},
		"a line is revoked":     {true, "new\n", 0o644, [3]string{"", "", ""}},
		"shared and private":    {true, written + "x\n", 0o600, [3]string{"old\nx\n", "old\nx\n", "old\nx\n"}},
		"Keel's line is edited": {true, "old\nnewer\n", 0o644, [3]string{"old\nnewer\n", "old\n", "old\nnewer\n"}},
		"binary":                {true, written + "\x00", 0o644, [3]string{written + "\x00", "old\n", "old\n"}},
	} {
		for mode, want := range tt.want {
			t.Run(fmt.Sprint(name, mode), func(t *testing.T) {
				f := newFixture(t)
				f.shared = tt.shared
				f.Must(f.Put(f, "/a", written))
				f.Write("/a", tt.later)
				f.Must(os.Chmod(f.Root+"/a", tt.mode))

				options := Options{Mode: Mode(mode)}
				if predicted, _ := f.plan(options).Draft().Read("/a", 99); string(predicted) != want {
					t.Errorf("it predicts %q", predicted)
				}

				for range 2 {
					isKept := options.Mode == KeepLater && want == tt.later
					if err := f.revert(options); (err != nil) != isKept {
						t.Errorf("got %v", err)
					}

					f.Expect("/a", want)
				}
			})
		}
	}
}

func TestPlan_changesNothingThatItCannotVouchFor(t *testing.T) {
	for want, change := range map[string]func(*fixture){
		"changed since": func(f *fixture) { f.byCommand("/a", "new") },
		"no copy": func(f *fixture) {
			f.log.Limits.Backup = 1
			f.Must(f.Put(f, "/a", "new"))
		},
		"corrupt": func(f *fixture) {
			f.Must(f.Put(f, "/a", "new"))
			f.Replace(logDir+"/content", "old", "bad")
		},
	} {
		f := newFixture(t)
		change(f)

		f.ExpectError(errors.Join(f.plan(Options{}).Problems()...), want)
		f.ExpectError(f.revert(Options{}), want)
		f.Expect("/a", "new")
	}
}

// The second attempt at the newer record would otherwise overwrite the original.
func TestPlan_skipsTheOlderRecordsOfAFileThatFails(t *testing.T) {
	f := newFixture(t)
	f.Must(errors.Join(f.Put(f, "/a", "new"), f.Put(f, "/a", "newer")))
	f.Replace(logDir+"/content", "new", "bad")

	f.ExpectError(f.revert(Options{Mode: Rollback}), "corrupt")
	f.Expect("/a", "newer")
}

func TestPlan_leavesADirectoryWithOtherFiles(t *testing.T) {
	f := newFixture(t)
	f.Must(f.Put(f, "/new/dir/a", ""))
	f.Write("/new/theirs", "data")

	p := f.plan(Options{})
	p.Apply(t.Context(), nil)

	if names, _ := f.Tree.List("/new"); len(names) != 1 || p.Actions()[2].Verb != Leave {
		t.Errorf("it has %q after %+v", names, p.Actions()[2])
	}
}

func TestPlan_leavesThePermissionsOfANewDirectoryThatStays(t *testing.T) {
	f := newFixture(t)
	f.Must(f.Put(f, "/new/a", ""))
	f.chmod("/new", 0o700)
	f.Write("/new/theirs", "data")

	f.plan(Options{}).Apply(t.Context(), nil)

	if info, err := os.Stat(f.Root + "/new"); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("got %v, %v", info, err)
	}
}

func TestPlan_keepsASettingTogether(t *testing.T) {
	f := newFixture(t)
	f.byCommand(own, "owned")
	f.Must(f.Put(f, "/a", "new"))
	f.add(host.UndoRecord{Command: []string{"unload"}})
	f.Write("/a", "by hand")

	f.ExpectError(f.revert(Options{}), "kept unload: /a is kept")
	f.Expect(own, "owned")

	f.Must(errors.Join(f.revert(Options{Mode: Overwrite}), f.revert(Options{Mode: Overwrite})))
	f.Expect(own, "missing")

	if f.Ran() != "unload" {
		t.Errorf("ran %q", f.Ran())
	}
}

func TestPlan_keepsAChangedUserWithHerKeys(t *testing.T) {
	f := newFixture(t)
	created, _ := tools.Account{Kind: tools.User, Name: "dana"}.Read(f.Tree)

	f.add(host.UndoRecord{Account: &host.AccountState{Kind: tools.User, Name: "dana", After: created}})
	f.Must(f.Put(f, "/home/dana/key", "key"))
	f.Replace("/etc/shadow", "$y$hash", "$y$later")

	f.ExpectError(f.revert(Options{}), "kept user dana: it has changed since (password)")
	f.Expect("/home/dana/key", "key")

	f.Replace("/etc/passwd", "dana:x:1001", "dana:x:7")
	f.ExpectError(f.revert(Options{Mode: Overwrite}), "another user")

	f.Replace("/etc/passwd", "dana:x:7", "dana:x:1001")
	f.Must(f.revert(Options{Mode: Overwrite}))

	if f.Ran() != "userdel -- dana" {
		t.Errorf("ran %q", f.Ran())
	}
}

func TestPlan_commandsThatMustNotRun(t *testing.T) {
	for want, options := range map[string]Options{
		"not the live system": {Offline: true},
		"b declares it":       {Needed: func(*host.UndoRecord) string { return "b declares it" }},
		"change 9":            {Superseded: map[string]string{"setting": "change 9"}},
	} {
		f := newFixture(t)
		f.add(host.UndoRecord{Command: []string{"hostname", "old"}})

		if f.ExpectError(f.revert(options), want); f.Ran() != "" {
			t.Errorf("ran %q", f.Ran())
		}
	}
}

func TestPlan_withholdsSensitiveCommands(t *testing.T) {
	for _, failure := range []error{&command.ExitError{Stderr: "hunter2"}, errors.New("hunter2: timed out")} {
		for _, ofRecord := range []bool{false, true} {
			f := newFixture(t)
			f.OnCommand = func(command.Cmd) ([]byte, error) { return nil, failure }
			f.add(host.UndoRecord{Command: []string{"login", "hunter2"}, Secret: ofRecord})

			options := Options{Sensitive: !ofRecord}
			err := f.revert(options)

			if text := fmt.Sprint(err, f.plan(options).Actions()[0].Object); err == nil || strings.Contains(text, "hunter2") {
				t.Errorf("got %s", text)
			}
		}
	}
}

func TestPlan_onlyARollbackGoesOnWithoutItsRecord(t *testing.T) {
	full := host.RecorderFunc(func(context.Context, host.Change) error { return fs.ErrInvalid })

	f := newFixture(t)
	f.Must(f.Put(f, "/a", "new"))
	f.add(host.UndoRecord{Command: []string{"unload"}})
	f.Write("/a", "by hand")

	if err := f.revert(Options{Mode: Overwrite, Recorder: full}); err == nil || f.Ran() != "" {
		t.Errorf("ran %q, %v", f.Ran(), err)
	}

	f.Expect("/a", "by hand")
	f.Must(f.revert(Options{Mode: Rollback, Recorder: full, OnlyOverwritten: true}))
	f.Expect("/a", "old\n")
}

func TestUnits_thatStayDownAreAnError(t *testing.T) {
	f := newFixture(t)
	f.Systemd.Add(t, "a.service", contract.SystemdUnit{Type: "simple"})
	f.Systemd.Add(t, "stopped.service", contract.SystemdUnit{})
	f.Systemd.Change(t, func(s *contract.SystemdState) { s.Units["a.service"].Fails = 9 })

	units := &Units{Run: f, Listed: restart.Units{Restart: []string{"a.service", "stopped.service"}}, Strict: true}
	f.ExpectError(errors.Join(f.plan(Options{}).Apply(t.Context(), units)...), "a.service")

	if log := fmt.Sprint(f.Systemd.Log(t)); strings.Contains(log, "stopped") {
		t.Errorf("systemd got %s", log)
	}
}

func TestPlan_opensNoLaterContentToOthers(t *testing.T) {
	for mode, want := range map[fs.FileMode]string{0o600: "kept /a", 0o666: ""} {
		f := newFixture(t)

		_, err := f.Tree.WithUndo(t.Context(), f).Chattr("/a", host.Attr{Mode: &mode})
		f.Must(errors.Join(err, f.log.Seal(t.Context()), os.WriteFile(f.Root+"/a", []byte("hunter2"), 0)))

		f.ExpectError(f.revert(Options{}), want)
	}
}

func TestIsAsLeft_givesNoLaterContentToAnEarlierOwner(t *testing.T) {
	left := host.Fingerprint{Mode: 0o640, SHA256: "public"}
	edited := host.Fingerprint{Mode: 0o640, SHA256: "private"}

	for name, earlier := range map[string]host.FileState{
		"user":  {Path: []byte("/a"), Mode: 0o640, UID: 7},
		"group": {Path: []byte("/a"), Mode: 0o640, GID: 7},
	} {
		record := &host.UndoRecord{File: &earlier, After: &left}

		if !isAsLeft(record, left) {
			t.Errorf("the earlier %s does not get the unchanged file back", name)
		}

		if isAsLeft(record, edited) {
			t.Errorf("the earlier %s gets later content", name)
		}
	}
}

func TestPlan_keepsAnAccountThatOwnsFiles(t *testing.T) {
	f := newFixture(t)
	f.OnCommand = func(command.Cmd) ([]byte, error) { return []byte("./srv"), nil }
	f.add(host.UndoRecord{Account: &host.AccountState{Kind: tools.Group, Name: "adm", After: tools.State{"gid": "4"}}})

	if f.ExpectError(f.revert(Options{}), `kept group adm: it owns "/srv"`); f.Ran() != "" {
		t.Errorf("ran %q", f.Ran())
	}
}

func TestPlan_keepsTrackOfWhatReturns(t *testing.T) {
	f := newFixture(t)
	f.Write(own, "a")
	f.Write(own+"2", "original")

	f.byCommand(own, "")
	f.byCommand(own+"2", "")
	f.Must(errors.Join(os.Remove(f.Root+own+"2"), f.log.Seal(t.Context())))
	f.Write(own, "b")

	f.Must(f.revert(Options{MergeOwn: func(_ string, earlier, now []byte) []byte { return append(earlier, now...) }}))
	f.Expect(own, "ab")
	f.Expect(own+"2", "original")
}

func TestPlan_restoresAccountsBeforeTheNetworkStarts(t *testing.T) {
	f := newFixture(t)
	change, _ := tools.Predict(f.Tree, []string{"usermod", "-G", "", "--", "ops"})

	f.add(host.UndoRecord{Account: change})
	f.add(host.UndoRecord{Command: []string{"later"}})
	f.Replace("/etc/group", "27:ops", "27:")

	if f.plan(Options{Mode: Rollback}).ApplyEarly(t.Context()); f.Ran() != "usermod -G sudo -- ops" {
		t.Errorf("ran %q", f.Ran())
	}
}

func TestPlan_runsAnUndoScriptBeforeItRemovesAUser(t *testing.T) {
	f := newFixture(t)
	created, _ := tools.Account{Kind: tools.User, Name: "dana"}.Read(f.Tree)

	f.add(host.UndoRecord{Account: &host.AccountState{Kind: tools.User, Name: "dana", After: created}})
	f.Must(f.Put(f, "/a", "new"))
	f.add(host.UndoRecord{Command: []string{"script"}, Deferred: true})

	f.plan(Options{Mode: Rollback}).ApplyEarly(t.Context())
	f.Expect("/a", "old\n")

	f.plan(Options{Mode: Rollback}).Apply(t.Context(), nil)

	if ran := f.Ran(); !strings.HasPrefix(ran, "script; userdel") {
		t.Errorf("ran %q", ran)
	}
}

func TestPlan_keepsACreatedFileThatWasEditedSince(t *testing.T) {
	f := newFixture(t)
	f.Must(f.Put(f, "/created", "new"))
	f.Write("/created", "by hand")

	f.ExpectError(f.revert(Options{Mode: KeepLater}), "changed since")
	f.Expect("/created", "by hand")

	f.Must(f.revert(Options{Mode: Overwrite}))
	f.Expect("/created", "missing")
}

func TestPlan_keepsAnEditMadeAfterPlanning(t *testing.T) {
	f := newFixture(t)
	f.Must(f.Put(f, "/a", "new"))
	p := f.plan(Options{})

	f.Write("/a", "by hand")
	p.Apply(t.Context(), nil)

	f.ExpectError(errors.Join(p.Problems()...), "changed since")
	f.Expect("/a", "by hand")
}

func TestPlan_keepsAnEditMadeDuringAMerge(t *testing.T) {
	f := newFixture(t)
	f.shared = true
	f.Must(f.Put(f, "/a", "old\nnew\n"))
	f.Write("/a", "old\nnew\nlater\n")

	p := f.plan(Options{Recorder: host.RecorderFunc(func(context.Context, host.Change) error {
		f.Write("/a", "by hand")
		return nil
	})})
	p.ApplyEarly(t.Context())

	f.ExpectError(errors.Join(p.Problems()...), "concurrently")
	f.Expect("/a", "by hand")
}

func TestPlan_mergesKeelsOwnFilePrivately(t *testing.T) {
	f := newFixture(t)
	f.Write(own, "a")
	f.byCommand(own, "")
	f.Must(f.log.Seal(t.Context()))
	f.Write(own, "b")

	f.Must(f.revert(Options{MergeOwn: func(_ string, earlier, _ []byte) []byte { return earlier }}))

	if info, err := f.Tree.Stat(own); err != nil || info.Mode() != 0o600 {
		t.Errorf("got %v, %v", info.Mode(), err)
	}
}

func TestPlan_foreseesThatADirectoryIsGone(t *testing.T) {
	for name, tt := range map[string]struct {
		dir     string
		command []string
		wantErr bool
	}{
		"of the host":           {"/srv", nil, true},
		"of Keel":               {own, nil, false},
		"a command may undo it": {"/srv", []string{"install"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.Write(tt.dir+"/a", "old")
			f.byCommand(tt.dir+"/a", "new")
			f.Must(os.RemoveAll(f.Root + tt.dir))
			f.Must(f.log.Seal(t.Context()))

			if tt.command != nil {
				f.add(host.UndoRecord{Command: tt.command})
			}

			if problems := f.plan(Options{}).Problems(); (problems != nil) != tt.wantErr {
				t.Errorf("it foresees %v", problems)
			}

			if tt.dir == own {
				f.Must(f.revert(Options{}))
				return
			}

			f.Must(os.Mkdir(f.Root+tt.dir, 0o755))
			f.Must(f.revert(Options{}))
			f.Expect(tt.dir+"/a", "old")
		})
	}
}
