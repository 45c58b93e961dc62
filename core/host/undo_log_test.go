package host

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/must"
)

const logDir = "/var/lib/keel/undo"

// logged replaces "old" by "new" in each file.
func logged(t *testing.T, limits *UndoLimits, files ...string) (root string, log *UndoLog) {
	t.Helper()

	root = t.TempDir()
	tree := openTree(t, root)
	log = tree.UndoLog(logDir)

	if limits != nil {
		log.Limits = *limits
	}

	for _, file := range files {
		create(t, root+file, "old", 0o644)

		_, err := tree.WithUndo(t.Context(), log).Put(t.Context(), file, strings.NewReader("new"), Attr{})
		must.NoError(t, err)
	}

	return root, tree.UndoLog(logDir)
}

func textOf(t *testing.T, file string) string {
	t.Helper()

	text, err := os.ReadFile(file)
	must.NoError(t, err)

	return string(text)
}

func TestUndoLog_damageCostsOneRecord(t *testing.T) {
	for _, tt := range []struct {
		file   string
		damage func(text string) string
		want   string
	}{
		{contentFile, func(text string) string { return "x" + text[1:] }, "is corrupt"},
		{recordsFile, func(text string) string { return text[1:] }, "is corrupt"},
		{recordsFile, func(text string) string { return strings.Replace(text, `"file"`, `"x"`, 1) }, "describes no change"},
		{recordsFile, func(text string) string { return strings.SplitAfter(text, "\n")[1] }, "is missing"},
	} {
		root, log := logged(t, nil, "/a", "/b")
		create(t, root+logDir+tt.file, tt.damage(textOf(t, root+logDir+tt.file)), 0o600)

		records, err := log.Records()
		for _, r := range records {
			err = errors.Join(err, log.Restore(t.Context(), r))
		}

		if got := textOf(t, root+"/a") + textOf(t, root+"/b"); got != "newold" || !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: got %s, %v", tt.want, got, err)
		}
	}
}

func TestUndoLog_continuesOnlyAfterATornLine(t *testing.T) {
	for tail, continues := range map[string]bool{`{"formatVersion":1,"num`: true, "\x00\x00": true, "garbage": false, `{"formatVersion":9}`: false} {
		root, log := logged(t, nil, "/a")
		create(t, root+log.RecordsPath(), textOf(t, root+log.RecordsPath())+tail, 0o600)

		addErr := log.Record(t.Context(), Change{UndoRecord: UndoRecord{Irreversible: "a package"}})

		if records, err := log.Records(); (addErr == nil) != continues || (len(records) == 2 && err == nil) != continues {
			t.Errorf("%q: got %v, then %d records and %v", tail, addErr, len(records), err)
		}
	}
}

func TestUndoLog_keepsToItsLimits(t *testing.T) {
	for limits, want := range map[UndoLimits]string{
		{Backup: 3, Total: 99, Result: 3}: "oldnewoldnew",
		{Backup: 3, Total: 99, Result: 2}: "oldold",
		{Backup: 3, Total: 5}:             "old",
		{Backup: 2, Total: 99}:            "",
	} {
		if root, _ := logged(t, &limits, "/a", "/b"); textOf(t, root+logDir+contentFile) != want {
			t.Errorf("%+v: it has %q", limits, textOf(t, root+logDir+contentFile))
		}
	}
}

func TestUndoLog_keepsSecretsToItself(t *testing.T) {
	root, log := logged(t, &UndoLimits{Backup: 9, Total: 9, Result: 9}, "/a")
	log.Limits.Result = 9

	secret := UndoRecord{File: &FileState{Path: []byte("/b"), Absent: true}, Secret: true}
	must.NoError(t, log.Record(t.Context(), Change{UndoRecord: secret, New: strings.NewReader("hunter2")}))
	must.NoError(t, log.Record(t.Context(), Change{UndoRecord: UndoRecord{Command: []string{"a"}}, Input: strings.NewReader("input")}))

	records, err := log.Records()
	must.NoError(t, errors.Join(err, log.Erase(t.Context(), records[0])))

	if rest := strings.Trim(textOf(t, root+logDir+contentFile), "\x00"); rest != "" {
		t.Errorf("it has %q", rest)
	}

	if err := log.Restore(t.Context(), records[0]); !errors.Is(err, ErrNoCopy) {
		t.Errorf("restoring an erased file: %v", err)
	}

	files, _ := log.Files()
	for _, name := range files {
		if info, err := os.Stat(root + name); err != nil || info.Mode()&0o077 != 0 {
			t.Errorf("%s is not private: %v", name, err)
		}
	}
}

func TestUndoLog_Seal_adoptsNoLaterChange(t *testing.T) {
	root, log := logged(t, nil)
	must.NoError(t, log.tree.Preserve(t.Context(), log, Follow, "/a", "/untouched"))

	create(t, root+"/a", "by Keel", 0o644)
	must.NoError(t, log.Seal(t.Context()))

	want, _ := log.tree.Fingerprint("/a")

	create(t, root+"/a", "by hand", 0o644)
	must.NoError(t, log.Seal(t.Context()))

	if records, _ := log.Records(); !records[0].After.Equal(want) || records[0].Void || !records[1].Void {
		t.Errorf("got %+v and %+v", records[0], records[1])
	}
}

func TestDraft_showsChangesWithoutMakingThem(t *testing.T) {
	root := t.TempDir()
	create(t, root+"/real/a", "old", 0o644)
	create(t, root+"/real/b", "old", 0o644)
	must.NoError(t, os.Symlink("real", root+"/link"))

	d := NewDraft(&openTree(t, root).View)
	d.Stage("/link/a", Fingerprint{Mode: 0o600}, []byte("new"))
	d.Stage("/real/b", Fingerprint{Absent: true}, nil)
	d.Stage("/real/c/d", Fingerprint{Link: []byte("../a")}, nil)

	d = d.Clone()
	names, _ := d.List("/link")
	text, _ := d.Read("/link/c/d", 9)
	info, _ := d.Stat("/real/a")
	_, err := d.Read("/real/b", 9)

	if got := fmt.Sprintf("%s %s %o %s", names, text, info.Mode(), textOf(t, root+"/real/a")); got != "[a c] new 600 old" || !IsMissing(err) {
		t.Errorf("got %s, %v", got, err)
	}

	for name, want := range map[string]bool{"/link": true, "/real/c/d": true, "/real/later": true, "/other": false} {
		if d.DependsOn(name) != want {
			t.Errorf("DependsOn(%s) is not %t", name, want)
		}
	}
}

func TestUndoLog_unreadableIsNotEmpty(t *testing.T) {
	root, log := logged(t, nil, "/a")
	must.NoError(t, os.RemoveAll(root+logDir))

	errs := map[string]error{"CheckExists": log.CheckExists()}
	must.NoError(t, os.Symlink("undo", root+logDir))

	_, errs["Records"] = log.Records()
	_, errs["Files"] = log.Files()
	_, errs["Fingerprint"] = log.tree.Fingerprint(logDir + "/a")
	errs["Preserve"] = log.tree.Preserve(t.Context(), log.tree.UndoLog("/other"), Follow, logDir+"/a")

	for name, err := range errs {
		if err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestUndoLog_vouchesOnlyForAnIntactBackup(t *testing.T) {
	for content, intact := range map[string]bool{"old": true, "odd": false, "": false} {
		root, log := logged(t, nil, "/a")
		create(t, root+logDir+contentFile, content, 0o600)

		records, err := log.Records()
		must.NoError(t, err)

		_, textErr := log.TextBefore(records[0])
		if err := log.CheckBackup(records[0]); (err == nil) != intact || (textErr == nil) != intact {
			t.Errorf("%q: got %v and %v", content, err, textErr)
		}
	}
}

func TestUndoLog_Seal_copiesNoSecret(t *testing.T) {
	for _, secret := range []bool{false, true} {
		root, log := logged(t, nil)
		log.Limits.Result = 9

		record := UndoRecord{File: &FileState{Path: []byte("/a"), Absent: true}, Secret: secret}
		must.NoError(t, log.Record(t.Context(), Change{UndoRecord: record}))
		create(t, root+"/a", "hunter2", 0o600)
		must.NoError(t, log.Seal(t.Context()))

		if got := textOf(t, root+logDir+contentFile); (got == "") != secret {
			t.Errorf("secret: %t; stored %q", secret, got)
		}
	}
}

func TestUndoLog_Seal_leavesAnUnreadablePathUnknown(t *testing.T) {
	root, log := logged(t, nil)
	must.NoError(t, log.tree.Preserve(t.Context(), log, Follow, "/dir/a"))
	must.NoError(t, os.Symlink("dir", root+"/dir"))
	must.NoError(t, log.Seal(t.Context()))

	if records, _ := log.Records(); records[0].After != nil || records[0].Void {
		t.Errorf("got %+v", records[0])
	}
}

func TestFingerprint_Is_comparesMetadataAndContent(t *testing.T) {
	now := Fingerprint{Mode: 0o600, SHA256: "a"}

	for state, want := range map[*FileState]bool{
		{Mode: 0o600, SHA256: "a"}: true,
		{Mode: 0o600}:              true,
		{Mode: 0o600, SHA256: "b"}: false,
		{Mode: 0o644, SHA256: "a"}: false,
	} {
		if now.Is(state) != want {
			t.Errorf("%+v: got %t", state, !want)
		}
	}
}

func TestDraft_showsWhatARemovalTakesAlong(t *testing.T) {
	root := t.TempDir()
	create(t, root+"/ssh/keys", "a", 0o600)

	before := NewDraft(&openTree(t, root).View)
	after := before.Clone()
	after.Stage("/ssh", Fingerprint{Absent: true}, nil)

	for draft, gone := range map[*Draft]bool{before: false, after: true} {
		_, readErr := draft.Read("/ssh/keys", 9)
		_, listErr := draft.List("/ssh")
		state, _ := draft.Fingerprint("/ssh/keys")

		if IsMissing(readErr) != gone || IsMissing(listErr) != gone || state.Absent != gone {
			t.Errorf("gone: %t; got %v, %v and %+v", gone, readErr, listErr, state)
		}
	}
}

func TestUndoLog_keepsNoNewTextThatMayBeSecret(t *testing.T) {
	log := UndoLog{Limits: UndoLimits{Result: 9}}

	for path, want := range map[string]int64{"/etc/a": 9, "/var/lib/keel/a": 0} {
		if got := log.resultLimit(&UndoRecord{File: &FileState{Path: []byte(path)}}); got != want {
			t.Errorf("%s: it keeps %d bytes", path, got)
		}
	}
}

func TestUndoLog_Erase_coversALargeCopyAndNoMore(t *testing.T) {
	root, log := logged(t, nil)

	for _, text := range []string{"before", strings.Repeat("s", chunkSize+1), "after"} {
		record := UndoRecord{File: &FileState{Path: []byte("/a")}, After: &Fingerprint{}}
		must.NoError(t, log.Record(t.Context(), Change{UndoRecord: record, Old: strings.NewReader(text), Size: int64(len(text))}))
	}

	records, err := log.Records()
	must.NoError(t, err)
	must.NoError(t, log.Erase(t.Context(), records[1]))

	if got := strings.ReplaceAll(textOf(t, root+logDir+contentFile), "\x00", ""); got != "beforeafter" {
		t.Errorf("got %.40q", got)
	}
}

func TestUndoLog_opensNoOtherFileThroughAHardLink(t *testing.T) {
	root, log := logged(t, nil)
	create(t, root+"/shadow", "", 0o600)
	must.NoError(t, os.Link(root+"/shadow", root+"/a"))

	info, err := log.tree.Stat("/a")
	must.NoError(t, err)

	for _, state := range []FileState{
		{Mode: 0o644, UID: info.UID, GID: info.GID},
		{Mode: 0o600, UID: info.UID + 1, GID: info.GID},
		{Mode: 0o600, UID: info.UID, GID: info.GID + 1},
	} {
		state.Path = []byte("/a")
		if err := log.Restore(t.Context(), &UndoRecord{File: &state}); !strings.Contains(fmt.Sprint(err), "hard links") {
			t.Errorf("%+v: got %v", state, err)
		}
	}
}
