package host

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

const (
	developers = 2000 // a GID
	syslog     = 104
)

// A layout says who owns a directory, and who else can write to it.
type layout struct {
	uid  int
	gid  int
	mode fs.FileMode
	acl  []aclEntry // for named users and groups
}

var (
	ofRoot  = layout{mode: 0o755}
	ofBob   = layout{uid: bob, gid: bob, mode: 0o755}
	webRoot = layout{gid: developers, mode: fs.ModeSetgid | 0o775}
	sticky  = layout{mode: fs.ModeSticky | 0o777}
)

// arrange creates a directory of the machine if it is missing, and gives it a layout.
func (s *sandbox) arrange(dir string, l layout) {
	s.t.Helper()

	dir = s.root() + dir
	must.NoError(s.t, errors.Join(os.MkdirAll(dir, 0o755), os.Chown(dir, l.uid, l.gid), os.Chmod(dir, l.mode)))

	if l.acl != nil {
		access := append(acl{{tag: aclUserObj, perm: 7}}, l.acl...)
		must.NoError(s.t, unix.Setxattr(dir, accessACL, append(access, aclEntry{tag: aclOther, perm: 5}).encode(), 0))
	}
}

func (s *sandbox) rename(from, to string) {
	s.t.Helper()
	must.NoError(s.t, os.Rename(s.root()+from, s.root()+to))
}

func isRefusal(err error) bool { return strings.Contains(fmt.Sprint(err), "refused") }

func TestOwnershipRule_asksWhoCanWrite(t *testing.T) {
	parts.Need(t, "root")

	group := aclEntry{tag: aclGroupObj, perm: 5}
	mask := aclEntry{tag: aclMask, perm: 7}

	for _, tt := range []struct {
		name     string
		dir      string
		layout   layout
		isShared bool
	}{
		{"only root", "/srv", ofRoot, false},
		{"a user", "/srv", ofBob, true},
		{"a group", "/srv", webRoot, true},
		{"a system group", "/srv", layout{gid: syslog, mode: 0o775}, true},
		{"root's group", "/srv", layout{mode: 0o775}, false},
		{"everyone", "/srv", layout{mode: 0o757}, true},
		{"everyone, sticky", "/srv", sticky, false},
		{"a group, sticky", "/srv", layout{gid: developers, mode: fs.ModeSticky | 0o775}, false},
		{"a user, sticky", "/srv", layout{uid: bob, mode: fs.ModeSticky | 0o777}, true},
		{"a user by ACL", "/srv", layout{acl: acl{{aclUser, 7, bob}, group, mask}}, true},
		{"a group by ACL", "/srv", layout{acl: acl{group, {aclGroup, 7, developers}, mask}}, true},
		{"an ACL for reading", "/srv", layout{gid: developers, acl: acl{{aclUser, 5, bob}, group, mask}}, false},
		{"a masked ACL", "/srv", layout{acl: acl{{aclUser, 7, bob}, group, {tag: aclMask, perm: 5}}}, false},
		{"Ubuntu's logs", "/var/log", layout{gid: syslog, mode: 0o775}, false},
		{"logs for people", "/var/log", layout{gid: developers, mode: 0o775}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newSandbox(t)
			s.arrange(tt.dir, tt.layout)
			s.link("/etc", "root"+tt.dir+"/link", 0)
			s.arrange(tt.dir+"/private", layout{mode: 0o700})
			s.arrange(tt.dir+"/private/public", ofRoot)
			s.file("root"+tt.dir+"/private/f", 0)

			tree := openTree(t, s.root())

			_, link := tree.Read(tt.dir+"/link/f", 100)
			_, read := tree.Read(tt.dir+"/private/f", 100)

			for what, err := range map[string]error{
				"following root's symlink":       link,
				"reading in a private directory": read,
				"giving that directory away":     tree.CanChattr(tt.dir+"/private", Attr{UID: id(bob)}),
				"giving its tree away":           tree.CanChattr(tt.dir+"/private/public", Attr{UID: id(bob), WholeTree: tt.dir + "/private"}),
				"passing the path to a program":  tree.CheckFixed(tt.dir + "/private/f"),
			} {
				if isRefusal(err) != tt.isShared || (err != nil && !tt.isShared) {
					t.Errorf("%s: got %v", what, err)
				}
			}
		})
	}
}

func TestOwnershipRule_inAWebRoot(t *testing.T) {
	parts.Need(t, "root")

	s := newSandbox(t)
	s.arrange("/srv", webRoot)
	s.arrange("/data", webRoot)
	s.link("releases/1", "root/srv/current", 0)
	s.link("/data", "root/srv/uploads", 0)

	tree := openTree(t, s.root())

	for _, name := range []string{"/srv/releases/1/index", "/srv/current/index", "/srv/uploads/f"} {
		if _, err := tree.Put(t.Context(), name, strings.NewReader(name), Attr{Parents: 0o750}); err != nil {
			t.Error(err)
		}
	}

	must.NoError(t, tree.Purging().CanRemove("/srv/uploads/f"))
	must.NoError(t, tree.CanRemove("/srv/current/index"))

	if _, err := tree.Purging().Remove("/srv/current/index"); !isRefusal(err) {
		t.Errorf("purging a directory of root that a member may have renamed: got %v", err)
	}

	if err := tree.CanChattr("/srv/releases/1/index", Attr{UID: id(bob), WholeTree: "/srv/releases"}); !isRefusal(err) {
		t.Errorf("giving away the private files in such a directory: got %v", err)
	}

	if _, err := tree.Put(t.Context(), "/etc/f", strings.NewReader("x"), Attr{Temp: "/srv"}); err == nil {
		t.Error("a member could have replaced the temporary file")
	}
}

func TestOwnershipRule_ignoresTheOwnersOwnGroup(t *testing.T) {
	parts.Need(t, "root")

	s := newSandbox(t)
	s.arrange("/home/bob/d", layout{uid: bob, gid: bob, mode: 0o775})
	s.link("../f", "root/home/bob/d/link", bob)

	_, err := openTree(t, s.root()).Read("/home/bob/d/link", 100)
	must.NoError(t, err)
}

func TestCheckFixed(t *testing.T) {
	parts.Need(t, "root")

	s := newSandbox(t)
	s.arrange("/tmp", sticky)
	s.arrange("/tmp/root", ofRoot)
	s.arrange("/tmp/bob", ofBob)
	s.arrange("/tmp/mounted", ofBob)
	s.arrange("/home/bob/mounted", ofRoot)
	s.link("/opt", "root/data/link", 0)
	s.link("/home/bob/f", "root/data/home", 0)
	s.link("/home/bob", "root/tmp/link", bob)
	create(t, s.root()+"/proc/1/mounts", "a /tmp/mounted tmpfs rw 0 0\na /home/bob/mounted tmpfs rw 0 0\n", 0o444)

	view := &openTree(t, s.root()).View

	for name, want := range map[string]bool{
		"/":                   true,
		"/data/link/new/data": true,
		"/home/bob":           true,
		"/home/bob/":          true,
		"/tmp/root/new":       true,
		"/tmp/mounted":        false,
		"/home/bob/f":         false,
		"/home/bob/new":       false,
		"/home/bob/new/data":  false,
		"/home/bob/mounted":   false,
		"/data/home":          false,
		"/tmp/bob":            false,
		"/tmp/link":           false,
		"/tmp/new":            false,
	} {
		err := view.CheckFixed(name)
		if isRefusal(err) == want || (err != nil && want) || IsMissing(err) != (name == "/tmp/new") {
			t.Errorf("%s: got %v", name, err)
		}
	}

	draft := NewDraft(view)
	draft.Stage("/srv", Fingerprint{Mode: fs.ModeDir | 0o755, UID: bob}, nil)
	draft.Stage("/home/bob", Fingerprint{Mode: fs.ModeDir | 0o755}, nil)

	if given, taken := draft.View().CheckFixed("/srv/data"), draft.View().CheckFixed("/home/bob/f"); given == nil || taken != nil {
		t.Errorf("a dry run gets %v for a directory that is given to a user, and %v for one that is taken back", given, taken)
	}
}

func TestCheckFixed_withMountsInAStickyDirectory(t *testing.T) {
	parts.Need(t, "root")

	s := newSandbox(t)
	s.arrange("/tmp", sticky)
	s.arrange("/tmp/m/below", ofRoot)
	s.arrange("/tmp/root/m", ofRoot)
	s.link("/tmp/m", "root/data/link", 0)
	create(t, s.root()+"/proc/1/mounts",
		"a /tmp/m tmpfs rw 0 0\na /tmp/root/m tmpfs rw 0 0\n#a /tmp/my\\040fuse fuse rw,user_id=1001,group_id=1001 0 0\n", 0o444)

	view := &openTree(t, s.root()).View

	for name, want := range map[string]struct{ always, whileMounted bool }{
		"/tmp/m":       {false, true},
		"/tmp//m/.":    {false, true},
		"/tmp/m/below": {false, true},
		"/tmp/m/new":   {false, true},
		"/data/link":   {false, true},
		"/tmp/my fuse": {false, false},
		"/tmp/root/m":  {true, true},
	} {
		always := view.CheckFixed(name)
		whileMounted := (&UndoRecord{Paths: []string{name}}).CheckPaths(view)

		if (always == nil) != want.always || (whileMounted == nil) != want.whileMounted {
			t.Errorf("%s: got %v, and while it is mounted %v", name, always, whileMounted)
		}
	}
}

// A writer of a directory above the tree can move a private file from there into the tree.
func TestChattr_opensUpNoFileThatWasMovedIntoATree(t *testing.T) {
	parts.Need(t, "root")

	public := Attr{Mode: new(fs.FileMode(0o644))}
	forBob := Attr{UID: id(bob)}

	for _, tt := range []struct {
		name       string
		above, top layout
		owner      int
		mode       fs.FileMode
		attr       Attr
		isRefused  bool
	}{
		{"chmod below a group's directory", webRoot, webRoot, 0, 0o600, public, true},
		{"chown below a group's directory", webRoot, webRoot, 0, 0o600, forBob, true},
		{"chown below a user's directory", ofBob, ofBob, 0, 0o600, forBob, true},
		{"a third user's file", ofBob, ofBob, alice, 0o600, public, true},
		{"a public file", webRoot, webRoot, 0, 0o644, forBob, false},
		{"the user's own file", ofBob, layout{uid: bob, gid: developers, mode: 0o775}, bob, 0o600, public, false},
		{"a whole web root", ofRoot, webRoot, 0, 0o600, public, false},
		{"a whole home", ofRoot, ofBob, 0, 0o600, forBob, false},
		{"below a sticky directory", sticky, ofBob, 0, 0o600, forBob, false},
	} {
		s := newSandbox(t)
		s.arrange("/srv", tt.above)
		s.arrange("/srv/top", tt.top)
		s.file("root/srv/top/f", tt.owner)
		must.NoError(t, os.Chmod(s.root()+"/srv/top/f", tt.mode))

		tt.attr.WholeTree = "/srv/top"

		if changed, err := openTree(t, s.root()).Chattr("/srv/top/f", tt.attr); isRefusal(err) != tt.isRefused || changed == tt.isRefused {
			t.Errorf("%s: got %t, %v", tt.name, changed, err)
		}
	}
}

// A user can swap the name of a temporary directory between its creation and its opening.
func TestMkdir_changesNoDirectoryThatWasSwappedIn(t *testing.T) {
	parts.Need(t, "root")

	s := newSandbox(t)
	s.arrange("/srv", webRoot)
	s.arrange("/srv/private", layout{mode: 0o700})
	s.file("root/srv/private/f", 0)

	tree := openTree(t, s.root())

	p, err := tree.walk("/srv/private/.", walkOptions{})
	must.NoError(t, err)
	defer p.close()

	fd, err := p.dir.reopen()
	must.NoError(t, err)
	defer closeFD(fd)

	if err := tree.setUpDirectory(&temp{fd: fd}, directory{}, 0o755); err == nil {
		t.Error("the private directory got the mode of the new one")
	}
}
