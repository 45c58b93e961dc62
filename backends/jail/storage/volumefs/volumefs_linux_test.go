package volumefs_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

func shell(t testing.TB, dir, script string) string {
	t.Helper()

	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir

	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}

	return string(out)
}

// varied creates everything that a copy must keep.
const varied = `
	mkdir -p dir/deep empty
	echo one >dir/file
	echo two >dir/deep/file
	ln dir/file hardlink
	ln -s /etc/passwd symlink
	mkfifo fifo
	printf '\377' >"$(printf 'odd\377 name')"
	truncate -s 64M sparse
	echo middle | dd of=sparse bs=1M seek=20 conv=notrunc status=none
	cp /bin/true program
	chown -hR 70:71 .
	chmod 4711 program
	chmod 2750 . dir
	setcap cap_net_raw+p program
	setfattr -n user.note -v hello dir/file dir
	setfattr -n user.a=b%3D -v odd dir/file
	setfattr -n user.empty dir/file
	touch -h -d 2400-01-01 symlink
	setfacl -m u:72:r dir/deep/file
	setfacl -d -m u:73:rwx dir
	touch -d '2001-02-03 04:05:06.789' dir/file dir
`

// describe lists a directory without using the code under test.
func describe(t testing.TB, dir string) string {
	return describeAttributes(t, dir) + shell(t, dir, `
		find . ! -type l -printf '%p %y %m %U:%G %T@\n' | sort
		find . -type l -printf '%p %U:%G %T@ %l\n' | sort
		find . -type f -printf '%p %n %s\n' | sort
		find . -type f -size -9M -exec cksum {} + | sort
		if [ -e sparse ]; then cksum sparse; [ "$(du -k sparse | cut -f1)" -gt 1024 ] || echo holes; fi`)
}

// describeAttributes lists the extended attributes of the files in a directory, which include ACLs and capabilities.
func describeAttributes(t testing.TB, dir string) string {
	var lines []string

	buffer := make([]byte, 64<<10) // the kernel's limit for a list of names, and for a value

	must.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		size, err := unix.Llistxattr(path, buffer)
		if err != nil {
			return err
		}

		for name := range strings.FieldsFuncSeq(string(buffer[:size]), func(r rune) bool { return r == 0 }) {
			size, err := unix.Lgetxattr(path, name, buffer)
			if err != nil {
				return err
			}

			lines = append(lines, fmt.Sprintf(".%s %s=%x\n", strings.TrimPrefix(path, dir), name, buffer[:size]))
		}

		return nil
	}))

	slices.Sort(lines)

	return strings.Join(lines, "")
}

func expectSame(t testing.TB, original, other string) {
	t.Helper()

	if diff := cmp.Diff(describe(t, original), describe(t, other)); diff != "" {
		t.Errorf("(-original +copy):\n%s", diff)
	}
}

func newVaried(t *testing.T, parent string) string {
	parts.Need(t, "root", "setfacl", "setfattr", "setcap")

	dir := parent + "/volume"
	must.NoError(t, os.Mkdir(dir, 0o755))
	shell(t, dir, varied)

	return dir
}

func newMirror(t testing.TB, from string) (mirror *volumefs.Mirror, to string) {
	to = from + ".copy"

	mirror, err := volumefs.NewMirror(t.Context(), []volumefs.Pair{{From: from, To: to}}, 0)
	must.NoError(t, err)

	return mirror, to
}

// settle waits until a Mirror relies on the change times of the files that exist now.
func settle(t testing.TB) { must.NoError(t, wait.Sleep(t.Context(), 1200*time.Millisecond)) }

// onEachFileSystem runs a test with and without reflinks.
func onEachFileSystem(t *testing.T, test func(t *testing.T, dir string)) {
	t.Parallel()

	t.Run("default", func(t *testing.T) {
		t.Parallel()
		test(t, t.TempDir())
	})

	t.Run("xfs", func(t *testing.T) {
		t.Parallel()
		test(t, parts.MountXFS(t, 512<<20))
	})
}

func TestMirror_followsEveryKindOfChange(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, parent string) {
		from := newVaried(t, parent)
		shell(t, from, "mkdir away back; echo a >away/file; echo b >back/file; echo c >same-size; echo d >stays")
		settle(t)

		mirror, to := newMirror(t, from)
		must.NoError(t, mirror.Approach(t.Context()))

		shell(t, from, "mv back elsewhere")
		must.NoError(t, mirror.Approach(t.Context()))

		shell(t, from, `
			mv elsewhere back
			mv away renamed
			echo x >away
			rm symlink; mkdir symlink; echo y >symlink/passwd
			rmdir empty; ln -s /etc empty
			touch -r same-size time; echo z >same-size; touch -r time same-size
			rm hardlink; ln dir/deep/file hardlink
			echo new >dir/new; setfacl -b dir/new
			setfattr -x user.note dir
			chmod 600 fifo`)

		must.NoError(t, mirror.Finish(t.Context()))
		expectSame(t, from, to)
	})
}

func TestMirror_leavesOnlyTheChangesForThePause(t *testing.T) {
	t.Parallel()

	from := parts.MountXFS(t, 512<<20) + "/volume"
	shell(t, "/", "mkdir "+from+"; echo unchanged >"+from+"/file")
	settle(t)

	mirror, to := newMirror(t, from)
	must.NoError(t, mirror.Approach(t.Context()))

	shell(t, to, "echo marked >file")
	must.NoError(t, mirror.Finish(t.Context()))

	if got := shell(t, to, "cat file"); got != "marked\n" {
		t.Errorf("the file was copied again: %q", got)
	}
}

// LMDB, bbolt and SQLite can write like this.
func TestMirror_seesWritesThroughAMemoryMapping(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, parent string) {
		from := parent + "/volume"
		shell(t, parent, "mkdir volume; head -c 4096 /dev/zero >volume/file")

		file, err := os.OpenFile(from+"/file", os.O_RDWR, 0)
		must.NoError(t, err)
		defer func() { must.NoError(t, file.Close()) }()

		memory, err := unix.Mmap(int(file.Fd()), 0, 4096, unix.PROT_WRITE, unix.MAP_SHARED)
		must.NoError(t, err)
		defer func() { must.NoError(t, unix.Munmap(memory)) }()

		memory[0] = 'a'
		settle(t)

		mirror, to := newMirror(t, from)
		must.NoError(t, mirror.Approach(t.Context()))

		memory[0] = 'b'
		must.NoError(t, mirror.Finish(t.Context()))

		if got := shell(t, to, "head -c 1 file"); got != "b" {
			t.Errorf("the copy has %q", got)
		}
	})
}

func TestMirror_aJailCannotLeadItOutOfTheVolume(t *testing.T) {
	t.Parallel()

	parent := t.TempDir()
	from := parent + "/volume"
	shell(t, parent, `mkdir -p volume/dir host
		echo own >volume/dir/file
		echo secret >host/file
		ln -s ../host volume/link`)

	ctx, stop := context.WithCancel(t.Context())

	var attacker sync.WaitGroup
	defer attacker.Wait()
	defer stop()

	attacker.Go(func() {
		for ctx.Err() == nil {
			_ = unix.Renameat2(unix.AT_FDCWD, from+"/dir", unix.AT_FDCWD, from+"/link", unix.RENAME_EXCHANGE)
		}
	})

	mirror, to := newMirror(t, from)

	for range 500 {
		must.NoError(t, mirror.Approach(t.Context()))

		for _, name := range []string{"/dir", "/link"} {
			info, err := os.Lstat(to + name)
			if err != nil || !info.IsDir() {
				continue
			}

			if data, _ := os.ReadFile(to + name + "/file"); string(data) == "secret\n" {
				t.Fatal("a file of the host was copied")
			}
		}
	}

	if got := shell(t, parent, "cat host/*"); got != "secret\n" {
		t.Errorf("the host has %q", got)
	}
}

func TestArchive_roundTrip(t *testing.T) {
	t.Parallel()

	from := newVaried(t, t.TempDir())
	shell(t, from, "setfattr -n trusted.overlay.opaque -v y empty; mknod device c 1 3")

	var archive bytes.Buffer
	must.NoError(t, volumefs.Export(t.Context(), from, &archive))

	shell(t, from, "setfattr -x trusted.overlay.opaque empty; touch -r . ../time; rm device; touch -r ../time .")

	byTar := t.TempDir()
	must.NoError(t, os.WriteFile(byTar+"/archive", archive.Bytes(), 0o600))
	shell(t, byTar, "mkdir out; tar -xf archive -C out; cmp out/sparse "+from+"/sparse")

	to := t.TempDir()
	must.NoError(t, volumefs.Import(t.Context(), &archive, to, 2<<20))
	expectSame(t, from, to)
}

func TestImport_readsWhatTarWrites(t *testing.T) {
	t.Parallel()

	from := newVaried(t, t.TempDir())
	archive := shell(t, from, "tar --format posix --sparse --xattrs --xattrs-include '*' -czf - .")

	to := t.TempDir()
	must.NoError(t, volumefs.Import(t.Context(), strings.NewReader(archive), to, 2<<20))
	expectSame(t, from, to)
}

func TestImport_refusesAnExportThatIsTruncatedAnywhere(t *testing.T) {
	t.Parallel()

	from := t.TempDir()
	shell(t, from, "echo one >a; head -c 2048 /dev/zero >b; echo three >c")

	var archive bytes.Buffer
	must.NoError(t, volumefs.Export(t.Context(), from, &archive))

	for length := 0; length < archive.Len(); length += 256 {
		err := volumefs.Import(t.Context(), bytes.NewReader(archive.Bytes()[:length]), t.TempDir(), 1<<20)
		if !errors.Is(err, volumefs.ErrBadArchive) {
			t.Errorf("%d of %d bytes: got %v, want ErrBadArchive", length, archive.Len(), err)
		}
	}
}

// archiveOf gives each regular file as many bytes as its Size.
func archiveOf(t *testing.T, headers ...tar.Header) []byte {
	var buffer bytes.Buffer
	archive := tar.NewWriter(&buffer)

	for _, header := range headers {
		header.Uid = os.Getuid()
		header.Gid = os.Getgid()
		header.Mode = 0o777
		must.NoError(t, archive.WriteHeader(&header))

		_, err := archive.Write(bytes.Repeat([]byte("x"), int(header.Size)))
		must.NoError(t, err)
	}

	must.NoError(t, archive.Close())

	return buffer.Bytes()
}

func TestImport_refusesBadArchives(t *testing.T) {
	file := func(name string) tar.Header { return tar.Header{Typeflag: tar.TypeReg, Name: name, Size: 512} }
	link := func(kind byte, name, target string) tar.Header {
		return tar.Header{Typeflag: kind, Name: name, Linkname: target}
	}

	toHost := link(tar.TypeSymlink, "out", "../host")
	complete := archiveOf(t, file("a"), file("b"))

	var compressed bytes.Buffer
	zipper := gzip.NewWriter(&compressed)
	_, err := zipper.Write(complete)
	must.NoError(t, errors.Join(err, zipper.Close()))
	compressed.Bytes()[compressed.Len()-6] ^= 1 // in the checksum

	var many []tar.Header
	for i := range 300 {
		many = append(many, tar.Header{Typeflag: tar.TypeReg, Name: fmt.Sprint(i)})
	}

	bad := volumefs.ErrBadArchive
	tests := []struct {
		name    string
		archive []byte
		wantErr error
	}{
		{"empty", nil, bad},
		{"text", []byte(strings.Repeat("not an archive\n", 99)), bad},
		{"cut in a file", complete[:700], bad},
		{"cut between files", complete[:1024], bad},
		{"a header that has become zeros", slices.Concat(complete[:1024], make([]byte, 1024), complete), bad},
		{"two archives", slices.Concat(complete, archiveOf(t, file("c"))), bad},
		{"wrong checksum", compressed.Bytes(), bad},
		{"parent directory", archiveOf(t, file("../host/file")), bad},
		{"absolute name", archiveOf(t, file("/file")), bad},
		{"through a symlink", archiveOf(t, toHost, file("out/new")), bad},
		{"over a symlink", archiveOf(t, link(tar.TypeSymlink, "out", "../host/file"), file("out")), bad},
		{"directory over a symlink", archiveOf(t, toHost, tar.Header{Typeflag: tar.TypeDir, Name: "out/"}), bad},
		{"symlink over the top", archiveOf(t, link(tar.TypeSymlink, ".", "../host")), bad},
		{"hard link to the host", archiveOf(t, link(tar.TypeLink, "in", "../host/file")), bad},
		{"hard link through a symlink", archiveOf(t, toHost, link(tar.TypeLink, "in", "out/file")), bad},
		{"device", archiveOf(t, tar.Header{Typeflag: tar.TypeBlock, Name: "disk", Devmajor: 8}), bad},
		{"too large", archiveOf(t, tar.Header{Typeflag: tar.TypeReg, Name: "a", Size: 2 << 20}), storage.ErrNoSpace},
		{"too many files", archiveOf(t, many...), storage.ErrNoSpace},
		{"endless hole", []byte(shell(t, t.TempDir(), "truncate -s 1T a; tar -cSf - a")), storage.ErrNoSpace},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			const showHost = "ls -ld host host/*; cat host/*"

			parent := t.TempDir()
			before := shell(t, parent, "mkdir volume host; echo secret >host/file; "+showHost)

			err := volumefs.Import(t.Context(), bytes.NewReader(tt.archive), parent+"/volume", 1<<20)
			if !errors.Is(err, tt.wantErr) {
				t.Errorf("got %v, want %v", err, tt.wantErr)
			}

			if after := shell(t, parent, showHost); after != before {
				t.Errorf("the host has changed to\n%s", after)
			}
		})
	}
}

func TestClear_followsNoSymlink(t *testing.T) {
	parent := t.TempDir()
	shell(t, parent, "mkdir -p volume/dir host; touch volume/.hidden volume/dir/file host/file; ln -s ../host volume/link")

	must.NoError(t, volumefs.Clear(parent+"/volume"))

	if got := shell(t, parent, "find host volume"); got != "host\nhost/file\nvolume\n" {
		t.Errorf("what is left:\n%s", got)
	}
}

func TestImportAndReceive_dropTheAttributesOfAHost(t *testing.T) {
	const opaque = "trusted.overlay.opaque"

	entry := func(kind byte) tar.Header {
		return tar.Header{Typeflag: kind, Name: ".", PAXRecords: map[string]string{"SCHILY.xattr." + opaque: "y"}}
	}

	dir := t.TempDir()
	must.NoError(t, volumefs.Import(t.Context(), bytes.NewReader(archiveOf(t, entry(tar.TypeDir))), dir, 1<<20))
	must.NoError(t, volumefs.Receive(t.Context(), bytes.NewReader(archiveOf(t, entry('A'), entry('E'))), reception(dir)))

	if _, err := unix.Lgetxattr(dir, opaque, nil); err == nil {
		t.Error("the directory has " + opaque)
	}
}

func TestCopyAndTidy_keepEverythingButDevices(t *testing.T) {
	from := newVaried(t, t.TempDir())
	to := t.TempDir()

	must.NoError(t, volumefs.Copy(t.Context(), from, to))
	expectSame(t, from, to)

	shell(t, to, "cp -p --sparse=never "+from+"/sparse .; mknod disk b 8 0")
	must.NoError(t, volumefs.Tidy(to, true))
	shell(t, to, "touch -r "+from+" .")
	expectSame(t, from, to)
}

func TestExamine(t *testing.T) {
	parts.Need(t, "setfattr")

	dir := t.TempDir()
	shell(t, dir, "truncate -s 1G a; ln a b; touch c d; ln -s \xff e; setfattr -n user.\xff c; setfattr -n user.= d")

	got, err := volumefs.Examine(t.Context(), dir)
	want := volumefs.Survey{Data: 6 * 4096, Holes: 1 << 30, OddXattr: "c", BinaryLink: "e"}

	if err != nil || got != want {
		t.Errorf("got %+v, %v", got, err)
	}

	shell(t, dir, "truncate -s 10G a")

	if _, err := volumefs.Examine(t.Context(), dir); !errors.Is(err, volumefs.ErrOverLimit) {
		t.Errorf("got %v", err)
	}
}

func TestImport_changesNoAttributeThroughASymlink(t *testing.T) {
	const show = "stat -c '%a %u %y %z' host"

	dir := t.TempDir()
	before := shell(t, dir, "mkdir -m 700 host volume; [ $(id -u) != 0 ] || chown 7 host; "+show)
	archive := archiveOf(t, tar.Header{Typeflag: tar.TypeSymlink, Name: "implied/link", Linkname: dir + "/host"})

	must.NoError(t, volumefs.Import(t.Context(), bytes.NewReader(archive), dir+"/volume", 1<<20))

	if after := shell(t, dir, show); after != before {
		t.Errorf("got %s, want %s", after, before)
	}

	shell(t, dir, "test $(stat -c %a volume/implied) = 755")
}

func TestOwner_isRestoredWithEveryBit(t *testing.T) {
	parts.Need(t, "root")

	dir := t.TempDir()
	shell(t, dir, "mkdir from to; chown 7:8 from; chmod 7710 from")

	uid, gid, mode, err := volumefs.Owner(dir + "/from")
	must.NoError(t, err)
	must.NoError(t, volumefs.SetOwner(dir+"/to", uid, gid, mode))

	shell(t, dir, "test $(stat -c %u:%g:%a to) = 7:8:7710")
}

func TestTidy_removesEveryDeviceAndFollowsNoSymlink(t *testing.T) {
	parts.Need(t, "root")

	for _, digHoles := range []bool{false, true} {
		dir := t.TempDir()
		shell(t, dir, "mkdir a; mknod a/disk b 8 0; mknod a/mem c 1 1; ln -s missing link")

		must.NoError(t, volumefs.Tidy(dir, digHoles))
		shell(t, dir, "rmdir a")
	}
}
