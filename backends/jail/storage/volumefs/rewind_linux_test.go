package volumefs_test

import (
	"os"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

func TestRewind_keepsEverything(t *testing.T) {
	from := newVaried(t, t.TempDir())
	dir := t.TempDir()

	for _, damage := range []string{":", `chown -hR 9 .; chmod -R 777 .; setfattr -n user.added -v 1 .
		find . -type f -size -9M -exec sh -c 'for f; do echo x 1<>"$f"; done' sh {} +`} {
		shell(t, dir, damage)
		must.NoError(t, volumefs.Rewind(t.Context(), dir, from))
		expectSame(t, from, dir)
	}
}

func TestRewind_fromAnyTreeToAnyOther(t *testing.T) {
	t.Parallel()

	outside := t.TempDir()

	build := func(r *rapid.T) string {
		dir := t.TempDir()
		names := rapid.SampledFrom([]string{"a", "b", "c", "a/a", "a/b", "b/a"})

		root, err := os.OpenRoot(dir)
		must.NoError(t, err)
		defer func() { must.NoError(t, root.Close()) }()

		// Many steps fail, such as a link to nothing.
		for range rapid.IntRange(0, 20).Draw(r, "steps") {
			switch name := names.Draw(r, "name"); rapid.IntRange(0, 3).Draw(r, "kind") {
			case 0:
				_ = root.WriteFile(name, rapid.SliceOfN(rapid.Byte(), 0, 2).Draw(r, "content"), 0o600)
			case 1:
				_ = root.Link(names.Draw(r, "original"), name)
			case 2:
				_ = root.Mkdir(name, 0o755)
			default:
				_ = root.Symlink(outside, name)
			}
		}

		return dir
	}

	rapid.Check(t, func(r *rapid.T) {
		const list = `find . -printf '%p %y %n %m %T@ %l\n' -type f -exec cksum {} + | sort`

		dir := build(r)
		from := build(r)
		err := volumefs.Rewind(t.Context(), dir, from)

		if got, want := shell(t, dir, list), shell(t, from, list); err != nil || got != want {
			r.Fatalf("got %v and\n%swant\n%s", err, got, want)
		}
	})

	must.NoError(t, os.Remove(outside))
}

func TestRewind_hasNoLimitOfDepth(t *testing.T) {
	dir := t.TempDir()
	from := t.TempDir()
	deep := strings.Repeat("/"+strings.Repeat("x", 30), 200)

	shell(t, dir, "mkdir -p old"+deep)
	shell(t, from, "mkdir -p new"+deep)
	must.NoError(t, volumefs.Rewind(t.Context(), dir, from))

	if shell(t, dir, "find .") != shell(t, from, "find .") {
		t.Error("the trees differ")
	}
}

func TestRewind_keepsWhatIsNotItsBusiness(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, "mkdir .zfs; touch file")

	if volumefs.Rewind(t.Context(), dir, dir+"/missing") == nil {
		t.Error("a missing snapshot counts as empty")
	}

	shell(t, dir, "test -e file")
	must.NoError(t, volumefs.Rewind(t.Context(), dir, t.TempDir()))
	shell(t, dir, "test -e .zfs")

	parts.Need(t, "root", "mount")
	shell(t, dir, "mkdir other; mount -t tmpfs none other; touch other/file")
	defer shell(t, dir, "umount other")

	if volumefs.Rewind(t.Context(), dir, t.TempDir()) == nil {
		t.Error("another file system was accepted")
	}

	shell(t, dir, "test -e other/file")
}

func TestRewindCost_countsOnlyTheDifferences(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, `mkdir a; head -c 8M /dev/urandom >a/table; truncate -s 1T a/table; cp -a a b
		head -c 1M /dev/urandom >b/new; head -c 1M /dev/zero 1<>a/table; echo stray | dd of=a/table bs=1G seek=1 conv=notrunc`)

	cost, err := volumefs.RewindCost(t.Context(), dir+"/a", dir+"/b")
	if err != nil || cost>>20 != 2 {
		t.Errorf("got %d, %v, want 2 MiB", cost, err)
	}

	must.NoError(t, volumefs.Rewind(t.Context(), dir+"/a", dir+"/b"))
	shell(t, dir, "cmp -n 9M a/table b/table; cmp -i 1G -n 1M a/table b/table")
}

func TestChangedSince(t *testing.T) {
	for script, want := range map[string]bool{
		"cat bin/sh; touch bin/x; rm bin/x": false,
		"cp -p bin/sh x; mv x bin/sh":       true,
		"mkdir bin/new":                     true,
		"rm bin/sh":                         true,
		"chmod 700 bin":                     true,
	} {
		dir := t.TempDir()
		shell(t, dir, "mkdir -pm 755 now/bin; echo >now/bin/sh; cp -al now then; cd now; "+script)

		if got, err := volumefs.ChangedSince(t.Context(), dir+"/now", dir+"/then"); got != want || err != nil {
			t.Errorf("%s: got %t, %v", script, got, err)
		}
	}
}

func TestRewind_isNotMisledByTimesOrLinks(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, "mkdir a b; echo 0 >a/x; ln a/x a/y; echo 1 >b/x; echo 2 >b/y; touch -d @1 a/* b/*")

	must.NoError(t, volumefs.Rewind(t.Context(), dir+"/a", dir+"/b"))
	shell(t, dir, "diff -r a b")
}
