package volumefs_test

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/test/support/must"
)

func reception(dir string) volumefs.ReceiveOptions {
	return volumefs.ReceiveOptions{Dir: dir, Free: func() (int64, error) { return 1 << 40, nil }, CaughtUp: func() {}}
}

type countingReader struct {
	io.Reader

	bytes atomic.Int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	c.bytes.Add(int64(n))

	return n, err
}

// transfer calls change once the receiver has caught up, and returns the bytes sent after that.
func transfer(t *testing.T, from, to string, change func()) (remainder int64) {
	must.NoError(t, os.Mkdir(to, 0o700))

	reader, writer := io.Pipe()
	input := &countingReader{Reader: reader}
	quiet := make(chan struct{})
	sent := make(chan error, 1)

	go func() { sent <- volumefs.Send(t.Context(), from, writer, quiet) }()

	receiving := reception(to)
	receiving.CaughtUp = sync.OnceFunc(func() {
		change()
		input.bytes.Store(0)
		close(quiet)
	})

	err := volumefs.Receive(t.Context(), input, receiving)
	must.NoError(t, errors.Join(err, reader.Close(), <-sent))

	return input.bytes.Load()
}

func TestSend_followsEveryKindOfChange(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, parent string) {
		from := newVaried(t, parent)
		shell(t, from, `mkdir away was-dir; echo a >away/file; echo b >was-dir/file; echo c >same-size; echo d >was-file
			echo e >split; ln split split2; echo f >joined; echo g >joined2; echo h >first; ln first second
			echo i >noted; setfattr -n user.a -v b noted
			for name in shrinks grows zeroed; do head -c 700K /dev/urandom >$name; done`)
		settle(t)

		to := from + ".copy"

		transfer(t, from, to, func() {
			shell(t, from, `mv away moved; rm -r was-dir was-file; ln -s /etc was-dir; mkdir was-file; echo x >was-file/new
				touch -r same-size time; echo C >same-size; touch -r time same-size
				rm split; echo E >split; ln -f joined joined2; rm first; echo more >>dir/file
				setfattr -x user.a noted; chown 80 fifo; ln -sfn elsewhere symlink; echo >>program; chmod 4711 program
				truncate -s 300K shrinks; truncate -s 2M grows; truncate -s 0 zeroed; truncate -s 600K zeroed`)
		})

		expectSame(t, from, to)
	})
}

func TestSend_sendsOnlyWhatHasChanged(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, parent string) {
		from := parent + "/volume"
		shell(t, parent, "mkdir volume; head -c 6M /dev/urandom >volume/large; truncate -s 1T volume/huge")

		file, err := os.OpenFile(from+"/large", os.O_RDWR, 0)
		must.NoError(t, err)

		mapped, err := unix.Mmap(int(file.Fd()), 0, 6<<20, unix.PROT_WRITE, unix.MAP_SHARED)
		must.NoError(t, errors.Join(err, file.Close()))

		// Another write to this dirty page would leave the change time as it is.
		mapped[3<<20]++
		settle(t)

		// The receiver syncs its file system, which would hide a missing flush if that were the sender's.
		to := t.TempDir() + "/copy"

		remainder := transfer(t, from, to, func() {
			mapped[3<<20]++
			must.NoError(t, unix.Munmap(mapped))
		})

		shell(t, parent, "cmp "+from+"/large "+to+"/large")

		if remainder > 300<<10 {
			t.Errorf("a change of one byte has cost %d", remainder)
		}
	})
}

func TestSend_tellsTheReceiverOfItsError(t *testing.T) {
	var stream bytes.Buffer

	sendErr := volumefs.Send(t.Context(), t.TempDir()+"/missing", &stream, nil)
	err := volumefs.Receive(t.Context(), &stream, reception(t.TempDir()))

	if sendErr == nil || err == nil || !strings.Contains(err.Error(), sendErr.Error()) {
		t.Errorf("the sender returns %v, and the receiver %v", sendErr, err)
	}
}

func TestReceive_refusesAnIncompleteOrOversizedStream(t *testing.T) {
	from := t.TempDir()
	shell(t, from, "head -c 100K /dev/urandom >file")

	quiet := make(chan struct{})
	close(quiet)

	var stream bytes.Buffer
	must.NoError(t, volumefs.Send(t.Context(), from, &stream, quiet))

	for _, missing := range []int{1, 512, 2048, 50 << 10, stream.Len()} {
		cut := bytes.NewReader(stream.Bytes()[:stream.Len()-missing])
		if volumefs.Receive(t.Context(), cut, reception(t.TempDir())) == nil {
			t.Errorf("a stream without its last %d bytes is accepted", missing)
		}
	}

	small := reception(t.TempDir())
	small.Free = func() (int64, error) { return 50 << 10, nil }

	if err := volumefs.Receive(t.Context(), &stream, small); !errors.Is(err, storage.ErrNoSpace) {
		t.Errorf("without the space: %v", err)
	}
}

func TestReceive_containsAHostileSender(t *testing.T) {
	outside := t.TempDir()
	shell(t, outside, "echo precious >victim")
	before := describe(t, outside)

	op := func(kind byte, name, link string) tar.Header {
		return tar.Header{
			Typeflag:   kind,
			Name:       name,
			Linkname:   link,
			Mode:       0o4777,
			Uid:        os.Getuid(),
			Gid:        os.Getgid(),
			PAXRecords: map[string]string{"KEEL.position": "0"},
		}
	}

	toDir := op(tar.TypeSymlink, "link", outside)
	toFile := op(tar.TypeSymlink, "link", outside+"/victim")

	for name, headers := range map[string][]tar.Header{
		"an absolute name":            {op('O', outside+"/victim", "")},
		"a name with dots":            {op('R', "../../"+outside+"/victim", "")},
		"a write through a symlink":   {toDir, op('O', "link/victim", "")},
		"a removal through a symlink": {toDir, op('R', "link/victim", "")},
		"a write to a symlink":        {toFile, op('O', "link", "")},
		"attributes of a symlink":     {toFile, op('A', "link", "")},
		"a replaced directory":        {op(tar.TypeDir, "link", ""), op('R', "link", ""), toDir, op('O', "link/victim", "")},
		"a replaced open file":        {op('O', "link", ""), op('R', "link", ""), toFile, op('A', "link", "")},
		"a replaced top":              {op('R', ".", ""), op(tar.TypeSymlink, ".", outside), op('O', "victim", "")},
		"a hard link to the outside":  {toDir, op(tar.TypeLink, "hard", "link/victim"), op('O', "hard", "")},
		"a hard link to a symlink":    {toFile, op(tar.TypeLink, "hard", "link"), op('O', "hard", "")},
		"a write to a FIFO":           {op(tar.TypeFifo, "fifo", ""), op('O', "fifo", "")},
		"a device":                    {op(tar.TypeBlock, "disk", "")},
		"a block without a file":      {op('W', ".", "")},
	} {
		var stream bytes.Buffer

		archive := tar.NewWriter(&stream)
		for _, header := range append(headers, op('E', ".", "")) {
			must.NoError(t, archive.WriteHeader(&header))
		}

		if err := volumefs.Receive(t.Context(), &stream, reception(t.TempDir())); !errors.Is(err, volumefs.ErrBadArchive) {
			t.Errorf("%s: %v", name, err)
		}

		if after := describe(t, outside); after != before {
			t.Fatalf("%s has changed the outside:\n%s", name, after)
		}
	}
}

func TestReceive_checksEachBlock(t *testing.T) {
	op := func(kind byte, position string, size int64) tar.Header {
		return tar.Header{Typeflag: kind, Name: "file", Size: size, PAXRecords: map[string]string{"KEEL.position": position}}
	}

	for _, tt := range []struct {
		name    string
		block   tar.Header
		wantErr error
	}{
		{"before the file", op('W', "-1", 1), volumefs.ErrBadArchive},
		{"too large", op('W', "0", 1<<20), volumefs.ErrBadArchive},
		{"without the space", op('W', "0", 100<<10), storage.ErrNoSpace},
	} {
		small := reception(t.TempDir())
		small.Free = func() (int64, error) { return 50 << 10, nil }

		stream := archiveOf(t, op('O', "0", 0), tt.block, op('E', "0", 0))
		if err := volumefs.Receive(t.Context(), bytes.NewReader(stream), small); !errors.Is(err, tt.wantErr) {
			t.Errorf("%s: got %v, want %v", tt.name, err, tt.wantErr)
		}
	}
}
