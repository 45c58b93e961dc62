package volumefs

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/storage"
)

func check(t *testing.T, errs ...error) {
	t.Helper()

	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func statOf(t *testing.T, path string) *unix.Stat_t {
	var st unix.Stat_t
	check(t, unix.Lstat(path, &st))

	return &st
}

// A second write within one tick of the clock leaves the stamp as it is. No test can arrange that, so this one
// checks that the next round reads the file again.
func TestRounds_doNotTrustTheStampOfAFileThatWasJustWritten(t *testing.T) {
	type copier interface {
		round(ctx context.Context, live bool) (int64, error)
	}

	for name, begin := range map[string]func(dir string) copier{
		"a move": func(dir string) copier {
			s := newSender(dir, io.Discard, nil)
			s.tracksChanges = true

			return s
		},
		"a snapshot": func(dir string) copier {
			m, err := NewMirror(t.Context(), []Pair{{From: dir, To: dir + ".copy"}}, 0)
			check(t, err)

			return m
		},
	} {
		dir := t.TempDir()
		c := begin(dir)

		// On a busy machine, the file may have settled before the round.
		for isYoung := false; !isYoung; {
			written := time.Now()
			check(t, os.WriteFile(dir+"/file", bytes.Repeat([]byte("x"), 8192), 0o600))

			_, err := c.round(t.Context(), true)
			check(t, err)

			isYoung = time.Since(written) < time.Second
		}

		if read, err := c.round(t.Context(), false); read == 0 || err != nil {
			t.Errorf("the last round of %s has read %d bytes: %v", name, read, err)
		}
	}
}

func TestSend_trustsNoStampWhereChangesAreNotTracked(t *testing.T) {
	// Only a file that was there before the test has an old change time.
	dir, err := os.Open(".")
	check(t, err)
	defer func() { check(t, dir.Close()) }()

	r := &sendRound{sender: newSender("/proc", io.Discard, nil), originals: map[fileID]*sentEntry{}}
	p := place{parent: int(dir.Fd()), base: "doc.go", name: "doc.go", siblings: r.top.children}
	check(t, r.sendEntry(t.Context(), p))

	if p.sent().isCurrent(statOf(t, "doc.go")) {
		t.Error("the file would not be read again")
	}
}

func TestStamp_settlesAfterTheCoarsestTick(t *testing.T) {
	s := stamp{changed: unix.Timespec{Sec: 100}}

	for now, want := range map[int64]bool{0: false, 100: false, 101: false, 102: true} {
		if got := s.isSettled(unix.Timespec{Sec: now}); got != want {
			t.Errorf("at %d: got %t", now, got)
		}
	}

	for _, st := range []unix.Stat_t{{Ino: 1}, {Size: 1}, {Ctim: unix.Timespec{Nsec: 1}}} {
		if stampOf(&st) == (stamp{}) {
			t.Errorf("the stamp ignores %+v", st)
		}
	}
}

func TestOpen_refusesWhatHasReplacedAFile(t *testing.T) {
	dir := t.TempDir()
	check(t, os.WriteFile(dir+"/file", nil, 0o600), os.WriteFile(dir+"/other", nil, 0o600), os.Symlink("file", dir+"/link"))

	for _, name := range []string{"/other", "/link"} {
		if _, err := open(unix.AT_FDCWD, dir+name, statOf(t, dir+"/file")); !isTransient(err) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestRounds_stayOnTheirFileSystem(t *testing.T) {
	mounted := &unix.Stat_t{Dev: 2}

	for _, err := range []error{
		(&sendRound{device: 1}).sendDirectory(t.Context(), place{}, mounted),
		(&round{device: 1}).updateDirectory(t.Context(), -1, "", "", mounted),
	} {
		if !errors.Is(err, storage.ErrBusy) {
			t.Errorf("got %v", err)
		}
	}
}

// A writerFunc is called for each write, which it discards.
type writerFunc func()

func (w writerFunc) Write(p []byte) (int, error) {
	w()

	return len(p), nil
}

func TestRounds_onlySkipAVanishedFileBeforeTheLast(t *testing.T) {
	for _, live := range []bool{true, false} {
		dir := t.TempDir()
		check(t, os.WriteFile(dir+"/a", nil, 0o600), os.WriteFile(dir+"/b", nil, 0o600))

		s := newSender(dir, io.Discard, nil)
		s.archive = tar.NewWriter(writerFunc(func() { _ = os.Remove(dir + "/b") }))
		_, sendErr := s.round(t.Context(), live)

		m := &Mirror{trees: []Pair{{From: dir + "/b", To: dir + "/copy"}}}
		_, mirrorErr := m.round(t.Context(), live)

		if (sendErr == nil) != live || (mirrorErr == nil) != live {
			t.Errorf("live is %t: a move returns %v, and a snapshot %v", live, sendErr, mirrorErr)
		}
	}
}

func TestMirror_leavesFreeSpace(t *testing.T) {
	dir := t.TempDir()

	m, err := NewMirror(t.Context(), []Pair{{From: dir, To: dir + ".copy"}}, 1<<62)
	later := (&round{Mirror: m}).charge(chunkSize)

	if !errors.Is(err, storage.ErrNoSpace) || !errors.Is(later, storage.ErrNoSpace) {
		t.Errorf("got %v at the start, and %v later", err, later)
	}
}

func TestOpen_followsNoSymlinkToTheSameFile(t *testing.T) {
	dir := t.TempDir()
	check(t, os.WriteFile(dir+"/moved", nil, 0o600), os.Symlink("moved", dir+"/file"))

	if _, err := open(unix.AT_FDCWD, dir+"/file", statOf(t, dir+"/moved")); !errors.Is(err, unix.ELOOP) {
		t.Errorf("got %v", err)
	}
}

func TestStamp_differsWithEachField(t *testing.T) {
	for _, st := range []unix.Stat_t{{Ino: 1}, {Size: 1}, {Ctim: unix.Timespec{Nsec: 1}}} {
		if stampOf(&st) == (stamp{}) {
			t.Errorf("%+v is unnoticed", st)
		}
	}
}

func TestIsTransient_skipsNoUnreadableFile(t *testing.T) {
	for _, err := range []error{unix.EIO, unix.EACCES, unix.EPERM, unix.ENOSPC, unix.EMFILE} {
		if isTransient(err) {
			t.Errorf("%v is skipped", err)
		}
	}
}
