package host

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// lastRecord makes a change with a Tree that records it, and returns the newest record.
func lastRecord(t *testing.T, tree *Tree, change func(*Tree) (bool, error)) *UndoRecord {
	t.Helper()

	log := tree.UndoLog(undoDir)

	_, err := change(tree.WithUndo(t.Context(), log))
	must.NoError(t, err)

	records, err := log.Records()
	must.NoError(t, err)

	return records[len(records)-1]
}

// copyOver replaces a file or an empty directory with an equal one, as an editor or a restore does.
func (s *sandbox) copyOver(name string) {
	info, err := openTree(s.t, s.root()).Stat(name)
	must.NoError(s.t, err)

	if info.IsDir() {
		s.arrange("/copy", layout{mode: info.mode})
	} else {
		content, err := os.ReadFile(s.root() + name)
		must.NoError(s.t, err)
		create(s.t, s.root()+"/copy", string(content), info.mode)
	}

	must.NoError(s.t, os.Chown(s.root()+"/copy", info.UID, info.GID))
	s.rename(name, name+".old")
	s.rename("/copy", name)
}

func TestRestore_demandsProofWhereOthersCanRename(t *testing.T) {
	parts.Need(t, "root")

	take := func(name string) func(*Tree) (bool, error) {
		return func(tree *Tree) (bool, error) { return tree.Chattr(name, Attr{UID: id(0), Mode: mode(0o700)}) }
	}
	restrict := func(tree *Tree) (bool, error) { return tree.Chattr("/srv/d", Attr{Mode: mode(0o700)}) }
	remove := func(tree *Tree) (bool, error) { return tree.Remove("/srv/full/f") }
	removeEmpty := func(tree *Tree) (bool, error) { return tree.Remove("/srv/full/empty") }

	nothing := func(*sandbox) {}
	copyDirectory := func(s *sandbox) { s.copyOver("/srv/d") }
	copyFile := func(s *sandbox) { s.copyOver("/srv/f") }
	copyParent := func(s *sandbox) { s.copyOver("/srv/full") }

	for _, tt := range []struct {
		name    string
		parent  layout
		change  func(*Tree) (bool, error)
		later   func(*sandbox)
		swapped bool
	}{
		{"the same directory", ofBob, take("/srv/d"), nothing, false},
		{"another directory", ofBob, take("/srv/d"), copyDirectory, true},
		{"another directory in a web root", webRoot, take("/srv/d"), copyDirectory, true},
		{"a restored directory", ofRoot, take("/srv/d"), copyDirectory, false},
		{"the user's own directory", ofBob, restrict, copyDirectory, false},
		{"swapped, then taken back", ofBob, take("/srv/d"), func(s *sandbox) { copyDirectory(s); s.arrange("/srv", ofRoot) }, true},
		{"given away, then swapped", ofRoot, take("/srv/d"), func(s *sandbox) { s.arrange("/srv", ofBob); copyDirectory(s) }, true},
		{"swapped in a sticky directory", sticky, restrict, func(s *sandbox) { copyDirectory(s); s.own("root/srv/d", alice) }, true},
		{"a file with the same content", ofBob, take("/srv/f"), copyFile, false},
		{"another file", ofBob, take("/srv/f"), func(s *sandbox) { s.rename("/etc/f", "/srv/f") }, true},
		{"the same file in another parent", ofBob, take("/srv/full/f"), func(s *sandbox) {
			copyParent(s)
			s.rename("/srv/full.old/f", "/srv/full/f")
		}, true},
		{"the same parent", ofBob, remove, nothing, false},
		{"another parent", ofBob, remove, copyParent, true},
		{"another parent of a directory", ofBob, removeEmpty, copyParent, true},
		{"a restored parent", ofRoot, remove, copyParent, false},
		{"a user's symlink as the parent", sticky, func(tree *Tree) (bool, error) { return tree.Remove("/srv/root/f") }, func(s *sandbox) {
			s.rename("/srv/root", "/srv/cleaned")
			s.link("/home/bob", "root/srv/root", bob)
		}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newSandbox(t)
			s.arrange("/srv", tt.parent)
			s.arrange("/srv/d", ofBob)
			s.arrange("/srv/full", layout{uid: alice, mode: 0o700})
			s.arrange("/srv/full/empty", layout{uid: alice, mode: 0o700})
			s.arrange("/srv/root", ofRoot)
			s.file("root/srv/f", bob)
			s.file("root/srv/full/f", alice)
			s.file("root/srv/root/f", 0)

			tree := openTree(t, s.root())
			r := lastRecord(t, tree, tt.change)
			tt.later(s)

			before := describeTree(t, s.root())
			foreseen := NewDraft(&tree.View).CheckRestore(r.File)

			err := r.Log().Restore(t.Context(), r)
			if errors.Is(err, ErrSwapped) != tt.swapped || (err != nil) != tt.swapped || (foreseen != nil) != tt.swapped {
				t.Errorf("got %v, and the draft foresaw %v", err, foreseen)
			}

			if isUnchanged := maps.Equal(before, describeTree(t, s.root())); isUnchanged != tt.swapped {
				t.Errorf("unchanged: %t", isUnchanged)
			}
		})
	}
}

func TestRestore_tellsAReusedInodeByItsAge(t *testing.T) {
	parts.Need(t, "root")

	s := newSandbox(t)
	s.arrange("/home/bob/d", ofBob)

	r := lastRecord(t, openTree(t, s.root()), func(tree *Tree) (bool, error) { return tree.Chattr("/home/bob/d", Attr{UID: id(0)}) })
	r.File.Origin.File.Born--

	if err := r.Log().Restore(t.Context(), r); !errors.Is(err, ErrSwapped) {
		t.Errorf("got %v", err)
	}
}

// The revert itself gives files and directories new inode numbers, which their older records must accept.
func TestRestore_acceptsWhatItHasRecreated(t *testing.T) {
	parts.Need(t, "root")

	s := newSandbox(t)
	s.arrange("/srv/d", ofRoot)
	s.file("root/srv/d/f", 0)
	s.link("f", "root/srv/d/link", bob)
	before := describeTree(t, s.root()+"/srv/d")

	tree := openTree(t, s.root())
	recording := tree.WithUndo(t.Context(), tree.UndoLog(undoDir))

	_, err := recording.Chattr("/srv/d/f", Attr{Mode: mode(0o600)})
	must.NoError(t, err)
	s.arrange("/srv", webRoot)

	for _, name := range []string{"/srv/d/f", "/srv/d/link", "/srv/d"} {
		_, err := recording.Remove(name)
		must.NoError(t, err)
	}

	must.NoError(t, restoreAll(t, tree))

	if after := describeTree(t, s.root()+"/srv/d"); !maps.Equal(before, after) {
		t.Errorf("got %v, want %v", after, before)
	}
}

func TestReverting_returnsNoPrivateLinesToAnotherFile(t *testing.T) {
	parts.Need(t, "root")

	for name, tt := range map[string]struct {
		uid     int
		gid     int
		mode    fs.FileMode
		swapped bool
	}{
		"as private":    {mode: 0o640},
		"another owner": {uid: bob, mode: 0o600, swapped: true},
		"another group": {gid: bob, mode: 0o640, swapped: true},
		"public":        {mode: 0o644, swapped: true},
	} {
		s := newSandbox(t)
		create(t, s.root()+"/home/bob/r", "a\nsecret\n", 0o640)

		tree := openTree(t, s.root())
		origin := lastRecord(t, tree, func(tree *Tree) (bool, error) {
			return tree.Put(t.Context(), "/home/bob/r", strings.NewReader("a\n"), Attr{Base: []byte("a\nsecret\n")})
		}).File.Origin

		create(t, s.root()+"/home/bob/r", "b\n", tt.mode)
		must.NoError(t, os.Chown(s.root()+"/home/bob/r", tt.uid, tt.gid))

		foreseen := NewDraft(&tree.View).CheckEdit("/home/bob/r", origin)

		_, err := tree.Reverting(origin).Put(t.Context(), "/home/bob/r", strings.NewReader("b\nsecret\n"), Attr{Base: []byte("b\n")})
		if errors.Is(err, ErrSwapped) != tt.swapped || (foreseen != nil) != tt.swapped {
			t.Errorf("%s: got %v, and the draft foresaw %v", name, err, foreseen)
		}
	}
}

func TestRecord_describesTheOpenFile(t *testing.T) {
	parts.Need(t, "root")

	s := newSandbox(t)

	p, err := openTree(t, s.root()).walk("/home/bob/f", walkOptions{})
	must.NoError(t, err)
	defer p.close()

	s.rename("/etc/f", "/home/bob/f")

	f, err := p.open()
	must.NoError(t, err)
	defer f.close()

	if c, err := (change{metadataOnly: true}).describe(p, f); err != nil || c.File.UID != 0 {
		t.Errorf("got %+v, %v: an undo would give root's file to the user", c.File, err)
	}
}

func TestChownLink_changesOnlyASymlink(t *testing.T) {
	parts.Need(t, "root")

	s := newSandbox(t)
	s.link("f", "root/home/bob/link", 0)

	p, err := openTree(t, s.root()).walk("/home/bob/link", walkOptions{})
	must.NoError(t, err)
	defer p.close()

	s.rename("/etc/f", "/home/bob/link")

	if err := p.chownLink(bob, bob); err == nil {
		t.Error("root's file was given to the user")
	}
}
