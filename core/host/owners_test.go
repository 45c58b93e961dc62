package host

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// owners returns trees in which a user tries to lead Keel to files of others.
func owners() []hostile {
	const stray = "refused"
	tmp := func(s *sandbox) {
		s.directory("root/tmp", 0)
		must.NoError(s.t, os.Chmod(filepath.Join(s.root(), "tmp"), os.ModeSticky|0o777))
	}
	// A user can move a directory of another owner into his own only if he may write to it.
	movable := func(s *sandbox, name string, uid int) {
		s.directory(name, uid)
		must.NoError(s.t, os.Chmod(filepath.Join(s.dir, name), 0o777))
	}
	rows := []hostile{
		{name: "a directory that root has made for another user", path: "/home/bob/s/f", read: "root/home/bob/s/f",
			build: func(s *sandbox) { s.directory("root/home/bob/s", alice); s.file("root/home/bob/s/f", alice) }},
		{name: "root's link in root's directory that a user can rename", path: "/home/bob/s/l/f", no: stray,
			build: func(s *sandbox) { s.directory("root/home/bob/s", 0); s.link("/etc", "root/home/bob/s/l", 0) }},
		{name: "a user's own directory", path: "/home/bob/f", read: "root/home/bob/f"},
		{name: "a user's link to root's directory", path: "/home/bob/.config/f", no: stray,
			build: func(s *sandbox) { s.link("/etc", "root/home/bob/.config", bob) }},
		{name: "a user's relative link to root's directory", path: "/home/bob/.config/f", no: stray,
			build: func(s *sandbox) { s.link("../../etc", "root/home/bob/.config", bob) }},
		{name: "a user's link to the root", path: "/home/bob/l/etc/f", no: stray,
			build: func(s *sandbox) { s.link("/", "root/home/bob/l", bob) }},
		{name: "a user's link to the directory above", path: "/home/bob/l/alice/f", no: stray,
			build: func(s *sandbox) { s.link("..", "root/home/bob/l", bob) }},
		{name: "a user's link to another user's directory", path: "/home/bob/l/f", no: stray,
			build: func(s *sandbox) { s.link("/home/alice", "root/home/bob/l", bob) }},
		{name: "a user's link to his own directory", path: "/home/bob/l/f", read: "root/home/bob/d/f",
			build: func(s *sandbox) {
				s.directory("root/home/bob/d", bob)
				s.file("root/home/bob/d/f", bob)
				s.link("/home/bob/d", "root/home/bob/l", bob)
			}},
		{name: "a user's link to his own directory elsewhere", path: "/home/bob/l/f", read: "root/data/d/f",
			build: func(s *sandbox) {
				s.directory("root/data/d", bob)
				s.file("root/data/d/f", bob)
				s.link("../../data/d", "root/home/bob/l", bob)
			}},
		{name: "a user's link to root's file", path: "/home/bob/l", attr: follow(Attr{}), no: stray,
			build: func(s *sandbox) { s.link("/etc/f", "root/home/bob/l", bob) }},
		{name: "a user's link to root's file, replaced", path: "/home/bob/l", no: stray, put: "root/home/bob/l",
			build: func(s *sandbox) { s.link("/etc/f", "root/home/bob/l", bob) }},
		{name: "a user's link to his own file", path: "/home/bob/l", attr: follow(Attr{}), read: "root/home/bob/f",
			build: func(s *sandbox) { s.link("/home/bob/f", "root/home/bob/l", bob) }},
		{name: "a user's link to nothing in root's directory", path: "/home/bob/l", attr: follow(Attr{}), no: stray,
			build: func(s *sandbox) { s.link("/etc/new", "root/home/bob/l", bob) }},
		{name: "a user's link to nothing in his own directory", path: "/home/bob/l", attr: follow(Attr{}), no: "not exist", put: "root/home/bob/new",
			build: func(s *sandbox) { s.link("new", "root/home/bob/l", bob) }},
		{name: "a user's link by way of root's link", path: "/home/bob/l/f", no: stray,
			build: func(s *sandbox) { s.link("/etc", "root/opt/l", 0); s.link("/opt/l", "root/home/bob/l", bob) }},
		{name: "a user's link by way of root's link to his own", path: "/home/bob/l/f", read: "root/home/bob/f",
			build: func(s *sandbox) { s.link("/home/bob", "root/opt/l", 0); s.link("/opt/l", "root/home/bob/l", bob) }},
		{name: "a user's link by way of another user's", path: "/home/bob/l", attr: follow(Attr{}), no: stray,
			build: func(s *sandbox) {
				s.link("/home/bob/f", "root/home/alice/l", alice)
				s.link("/home/alice/l", "root/home/bob/l", bob)
			}},
		{name: "a user's link through root's directory and back", path: "/home/bob/l/f", read: "root/home/bob/f",
			build: func(s *sandbox) { s.link("../../etc/../home/bob", "root/home/bob/l", bob) }},
		{name: "root's link in a user's directory", path: "/home/bob/l/f", no: stray,
			build: func(s *sandbox) { s.link("/etc", "root/home/bob/l", 0) }},
		{name: "root's link in a user's directory to the user's own", path: "/home/bob/l", attr: follow(Attr{}), read: "root/home/bob/f",
			build: func(s *sandbox) { s.link("/home/bob/f", "root/home/bob/l", 0) }},
		{name: "another user's link in a user's directory", path: "/home/bob/l", attr: follow(Attr{}), no: stray,
			build: func(s *sandbox) { s.link("/home/alice/f", "root/home/bob/l", alice) }},
		{name: "root's link to a user's directory", path: "/opt/l/f", read: "root/home/bob/f",
			build: func(s *sandbox) { s.link("/home/bob", "root/opt/l", 0) }},
		{name: "a user's link in root's directory", path: "/opt/l/f", no: stray,
			build: func(s *sandbox) { s.link("/etc", "root/opt/l", bob) }},
		{name: "root's directory in a user's", path: "/home/bob/d/f", no: stray,
			build: func(s *sandbox) { s.directory("root/home/bob/d", 0); s.file("root/home/bob/d/f", 0) }},
		{name: "another user's directory in a user's", path: "/home/bob/d/f", no: stray,
			build: func(s *sandbox) { movable(s, "root/home/bob/d", alice); s.file("root/home/bob/d/f", alice) }},
		{name: "deep in a user's directory", path: "/home/bob/d/e/f", no: stray,
			build: func(s *sandbox) {
				s.directory("root/home/bob/d", bob)
				s.directory("root/home/bob/d/e", 0)
				s.file("root/home/bob/d/e/f", 0)
			}},
		{name: "root's file in a user's directory", path: "/home/bob/r", read: "root/home/bob/r",
			build: func(s *sandbox) { s.file("root/home/bob/r", 0) }},
		{name: "a user's file in root's directory", path: "/etc/b", read: "root/etc/b",
			build: func(s *sandbox) { s.file("root/etc/b", bob) }},
		{name: "up from a user's directory", path: "/home/bob/../alice/f", read: "root/home/alice/f"},
		{name: "up from a user's directory to root's", path: "/home/bob/../../etc/f", read: "root/etc/f"},
		{name: "a new directory in root's in a user's", path: "/home/bob/d/e/f", attr: Attr{Parents: 0o755}, no: "no such", noPut: stray,
			build: func(s *sandbox) { s.directory("root/home/bob/d", 0) }},
		{name: "a symlink in a sticky directory to root's directory", path: "/tmp/l/f", no: stray,
			build: func(s *sandbox) { tmp(s); s.link("/etc", "root/tmp/l", bob) }},
		{name: "a symlink in a sticky directory to the user's own", path: "/tmp/l/f", read: "root/home/bob/f",
			build: func(s *sandbox) { tmp(s); s.link("/home/bob", "root/tmp/l", bob) }},
		{name: "root's link in a sticky directory", path: "/tmp/l/f", read: "root/etc/f",
			build: func(s *sandbox) { tmp(s); s.link("/etc", "root/tmp/l", 0) }},
		{name: "root's directory in a user's in a sticky directory", path: "/tmp/b/d/f", no: stray,
			build: func(s *sandbox) {
				tmp(s)
				s.directory("root/tmp/b", bob)
				s.directory("root/tmp/b/d", 0)
				s.file("root/tmp/b/d/f", 0)
			}},
	}
	for i := range rows {
		rows[i].users = true
	}
	return rows
}

func TestPut_parentsBelongToTheDirectorysOwner(t *testing.T) {
	parts.Need(t, "root")
	s := newSandbox(t)
	tree := openTree(t, s.root())
	for range 2 {
		if _, err := tree.Put(t.Context(), "/home/bob/.config/app/f", strings.NewReader("x"), Attr{Parents: 0o700}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := tree.Mkdir("/home/bob/a/b", 0o750); err != nil {
		t.Fatal(err)
	}
	for path, uid := range map[string]int{
		"/home/bob/.config": bob, "/home/bob/.config/app": bob, "/home/bob/.config/app/f": 0, "/home/bob/a/b": bob,
	} {
		info, err := tree.Stat(path)
		if err != nil || info.UID != uid {
			t.Errorf("%s belongs to %d, %v, want %d", path, info.UID, err, uid)
		}
	}
}

func TestPut_hardLinkToRootsFile(t *testing.T) {
	parts.Need(t, "root")
	s := newSandbox(t)
	// Without protected_hardlinks a user may create a hard link to root's file. Keel
	// must not write to that file through it.
	must.NoError(t, os.Link(filepath.Join(s.root(), "etc/f"), filepath.Join(s.root(), "home/bob/h")))
	tree := openTree(t, s.root())
	attr := Attr{UID: id(bob), Mode: mode(0o600)}
	if _, err := tree.Put(t.Context(), "/home/bob/h", strings.NewReader("root/etc/f"), attr); err != nil {
		t.Fatal(err)
	}
	if _, err := tree.Chattr("/home/bob/f", Attr{UID: id(bob), Mode: mode(0o600)}); err != nil {
		t.Fatal(err)
	}
	for path, uid := range map[string]int{"/etc/f": 0, "/home/bob/h": bob} {
		info, err := tree.Stat(path)
		if err != nil || info.UID != uid {
			t.Errorf("%s belongs to %d, %v, want %d", path, info.UID, err, uid)
		}
	}
}

func TestTree_ofAUserManagedByRoot(t *testing.T) {
	parts.Need(t, "root")
	// A root owned by an ordinary user, as in a checkout, fakeroot or a container: that
	// user is trusted there, others are not.
	s := newSandbox(t)
	for _, name := range []string{"root", "root/etc", "root/data", "root/home", "root/etc/f"} {
		s.own(name, bob)
	}
	s.link("/data", "root/l", bob)
	s.link("/etc", "root/home/alice/l", alice)
	tree := openTree(t, s.root())
	for path, want := range map[string]string{"/l/f": "root/data/f", "/home/alice/f": "root/home/alice/f", "/home/bob/f": "root/home/bob/f"} {
		if got, err := tree.Read(path, 100); err != nil || string(got) != want {
			t.Errorf("Read(%s) = %q, %v", path, got, err)
		}
	}
	if got, err := tree.Read("/home/alice/l/f", 100); err == nil || !strings.Contains(err.Error(), "refused") {
		t.Errorf("Read = %q, %v", got, err)
	}
	check := func(context.Context, string) error { return nil }
	if _, err := tree.Put(t.Context(), "/l/new/f", strings.NewReader("x"), Attr{Parents: 0o755, Check: check}); err != nil {
		t.Error(err)
	}
	for range 2 {
		unlock, err := tree.Lock(t.Context(), "test")
		must.NoError(t, err)
		unlock()
	}
	s.own("root/run/keel", bob) // as if bob had run Keel before
	unlock, err := tree.Lock(t.Context(), "test")
	must.NoError(t, err)
	unlock()
}

func TestPut_temporaryDirectoryOfAnotherUser(t *testing.T) {
	parts.Need(t, "root")
	s := newSandbox(t)
	tree := openTree(t, s.root())
	for _, tt := range []struct{ path, temp, want string }{
		{"/etc/f", "/home/bob", "other users may replace files in it"},
		{"/home/alice/f", "/home/bob", "other users may replace files in it"},
		{"/home/bob/f", "/home/bob", ""},
		{"/home/bob/f", "/data", ""},
	} {
		_, err := tree.Put(t.Context(), tt.path, strings.NewReader("new"), Attr{Temp: tt.temp})
		if tt.want == "" && err != nil || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("Put(%s) by way of %s = %v, want %q", tt.path, tt.temp, err, tt.want)
		}
	}
}

func TestPut_temporaryFileExchanged(t *testing.T) {
	s := newSandbox(t)
	tree := openTree(t, s.root())
	exchange := func(context.Context, string) error {
		found := leftovers(t, filepath.Join(s.root(), "etc"))
		if len(found) != 1 {
			t.Fatalf("temporary files: %v", found)
		}
		return errors.Join(os.Rename(found[0], found[0]+".moved"), os.WriteFile(found[0], []byte("other"), 0o644))
	}
	changed, err := tree.Put(t.Context(), "/etc/f", strings.NewReader("new"), Attr{Check: exchange})
	if !changed || err == nil || !strings.Contains(err.Error(), "another process replaced the file") {
		t.Errorf("Put = %v, %v, want an error: path holds what somebody else wrote", changed, err)
	}
}

func TestWalk_upFromADirectoryThatMoved(t *testing.T) {
	s := newSandbox(t)
	s.directory("root/data/d", 0)
	tree := openTree(t, s.root())
	move := func(_ *walk, name string) error {
		return errors.Join(
			os.Mkdir(filepath.Join(s.root(), "data/d", name), 0o755),
			os.Rename(filepath.Join(s.root(), "data/d"), filepath.Join(s.root(), "opt/d")))
	}
	p, err := tree.walk("/data/d/new/../../f", walkOptions{mkdir: move})
	if err == nil {
		p.close()
		t.Fatalf("the walk ended at %s", p.path)
	}
	if !strings.Contains(err.Error(), "was moved while Keel was resolving the path") {
		t.Error(err)
	}
}

func TestMayEnter_onlyWhatNotEveryoneCanHaveMoved(t *testing.T) {
	for mode, want := range map[fs.FileMode]bool{0o700: true, 0o755: true, 0o775: true, 0o757: false, fs.ModeSticky | 0o777: false} {
		w := walk{view: new(View)}

		if err := w.mayEnter(directory{uid: 7}, Info{UID: 8, GID: 8, mode: mode}, "a"); (err == nil) != want {
			t.Errorf("%v: got %v", mode, err)
		}
	}
}

func TestChattr_givesAUserNoPrivateDirectoryThatHeMayHaveRenamed(t *testing.T) {
	parts.Need(t, "root")

	for name, tt := range map[string]struct {
		mode    fs.FileMode
		attr    Attr
		isEmpty bool
		want    bool
	}{
		"private":          {mode: 0o750, attr: Attr{UID: id(bob)}},
		"a wider mode":     {mode: 0o700, attr: Attr{Mode: new(fs.FileMode(0o755))}},
		"a narrower mode":  {mode: 0o750, attr: Attr{Mode: new(fs.FileMode(0o700))}, want: true},
		"another group":    {mode: 0o770, attr: Attr{GID: id(bob)}},
		"public":           {mode: 0o755, attr: Attr{UID: id(bob)}, want: true},
		"empty":            {mode: 0o700, attr: Attr{UID: id(bob)}, isEmpty: true, want: true},
		"for a third user": {mode: 0o700, attr: Attr{UID: id(alice)}, want: true},
		"with all others":  {mode: 0o700, attr: Attr{UID: id(bob), WholeTree: "/home/bob"}, want: true},
	} {
		s := newSandbox(t)
		s.directory("root/home/bob/d", 0)
		must.NoError(t, os.Chmod(s.root()+"/home/bob/d", tt.mode))

		if !tt.isEmpty {
			s.file("root/home/bob/d/f", 0)
		}

		if changed, err := openTree(t, s.root()).Chattr("/home/bob/d", tt.attr); changed != tt.want || (err == nil) != tt.want {
			t.Errorf("%s: got %t, %v", name, changed, err)
		}
	}
}

func TestWrite_needsANewFileForPrivileges(t *testing.T) {
	for earlier, want := range map[*FileState]need{
		{Mode: 0o755}:         nothing,
		{Mode: fs.ModeSetuid}: newFile,
		{Mode: fs.ModeSetgid}: newFile,
		{Xattrs: map[string][]byte{"security.capability": {1}}}: newFile,
	} {
		w := write{old: &file{}, attr: Attr{restore: earlier}}

		if got := w.needs(); got != want {
			t.Errorf("%+v: got %d", earlier, got)
		}
	}
}

func TestResolveAttr_takesASecretAwayFromTheOwner(t *testing.T) {
	v := &View{uid: 7}

	for private, want := range map[bool]int{false: 1000, true: 7} {
		if got := v.resolveAttr(Attr{Private: private}, &file{info: Info{UID: 1000}}); got.uid != want {
			t.Errorf("private: %t; got the owner %d", private, got.uid)
		}
	}
}

func TestWrite_needsANewFileForASecretThatOthersMayHaveOpen(t *testing.T) {
	for old, want := range map[*file]need{
		{info: Info{mode: 0o600}}:                            nothing,
		{info: Info{mode: 0o640}}:                            newFile,
		{info: Info{mode: 0o620}}:                            newFile,
		{info: Info{mode: 0o604}}:                            newFile,
		{info: Info{mode: 0o602}}:                            newFile,
		{info: Info{mode: 0o600, UID: 7}}:                    newFile,
		{info: Info{mode: 0o600, GID: 7}}:                    newFile,
		{info: Info{mode: 0o600}, acl: acl{{aclUser, 4, 7}}}: newFile,
	} {
		w := write{old: old, attr: Attr{Private: true, Fresh: 0o644}}
		if entries, perm := w.access(); w.needs() != want || entries != nil || perm != 0o600 {
			t.Errorf("%+v: got %v, %v and %v", old, w.needs(), entries, perm)
		}
	}
}

func TestResolveAttr_takesASecretAwayFromTheGroup(t *testing.T) {
	if got := new(View).resolveAttr(Attr{Private: true}, &file{info: Info{GID: os.Getegid() + 1}}); got.gid != os.Getegid() {
		t.Errorf("got the group %d", got.gid)
	}
}

func TestResolvedAttr_givesNoSetIDToAnotherOwner(t *testing.T) {
	for attr, want := range map[resolvedAttr]bool{
		{keepSpecial: true}:         true,
		{keepSpecial: true, uid: 7}: false,
		{keepSpecial: true, gid: 7}: false,
		{}:                          false,
	} {
		if attr.keepsSpecialBits(&file{}) != want {
			t.Errorf("%+v: want %t", attr, want)
		}
	}
}

func TestChattr_givesAUserNoPrivateFileThatHeMayHaveRenamed(t *testing.T) {
	parts.Need(t, "root")

	for _, attr := range []Attr{{UID: id(bob)}, {GID: id(bob)}, {Mode: mode(0o664)}} {
		for perm, want := range map[fs.FileMode]bool{0o640: false, 0o644: true} {
			s := newSandbox(t)
			create(t, s.root()+"/home/bob/r", "secret", perm)

			if changed, err := openTree(t, s.root()).Chattr("/home/bob/r", attr); changed != want || (err == nil) != want {
				t.Errorf("%v, %+v: got %t, %v", perm, attr, changed, err)
			}
		}
	}
}

func TestDraft_foreseesTheOwnershipRule(t *testing.T) {
	for _, tt := range []struct {
		state Fingerprint
		want  bool
	}{
		{Fingerprint{Mode: fs.ModeDir | 0o775, UID: -3}, true},
		{Fingerprint{Mode: fs.ModeDir | 0o777, UID: -3}, false},
		{Fingerprint{Mode: fs.ModeDir | 0o755}, false},
		{Fingerprint{Mode: fs.ModeSymlink, Link: []byte("/etc")}, false},
		{Fingerprint{Mode: fs.ModeSymlink, Link: []byte(".")}, true},
	} {
		d := NewDraft(&openTree(t, newSandbox(t).root()).View)
		d.Stage("/shop", Fingerprint{Mode: fs.ModeDir | 0o755, UID: -2}, nil)
		d.Stage("/shop/a/d", tt.state, nil)

		if err := d.CheckOwners("/shop/a/d/f", Follow); (err == nil) != tt.want {
			t.Errorf("%+v: got %v", tt.state, err)
		}
	}
}
