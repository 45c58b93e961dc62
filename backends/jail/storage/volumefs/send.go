package volumefs

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// The stream from Send to Receive is a tar archive in which each entry is an instruction. The
// standard types TypeDir, TypeSymlink, TypeFifo and TypeLink create the file that they describe.
// These constants are the tar type flags of the other instructions.
const (
	opRemove     = 'R' // removes a file or an empty directory
	opOpen       = 'O' // opens or creates a file, and sets its length to paxPosition
	opFill       = 'H' // writes data into a hole of the open file, at paxPosition
	opOverwrite  = 'W' // like opFill, but replaces existing data
	opAttributes = 'A' // sets the attributes of the open file or of a directory
	opAlive      = 'P' // shows that the sender is still working
	opRound      = 'Q' // ends a round
	opCaughtUp   = 'U' // ends a round, and says that more rounds would not reduce the remaining work
	opEnd        = 'E' // ends the last round; the copy is now exact
	opError      = 'F' // reports the sender's error, in Linkname

	paxPosition = "KEEL.position"
)

const (
	// blockSize is the unit in which changes are found and sent.
	blockSize = 256 << 10

	// maxItems limits the files and blocks of a transfer, and thereby the sender's memory to about 2 GB.
	maxItems = 8_000_000

	// itemsPerSignOfLife is the number of files and blocks between two opAlive operations.
	itemsPerSignOfLife = 256

	// roundPause is the time between two rounds once the receiver has caught up.
	roundPause = 2 * time.Second
)

// Send streams a directory to [Receive], and keeps the receiver's copy up to date in rounds while the directory is
// changing. The caller closes the quiet channel once nothing writes to the directory any more. Send then runs a last
// round that makes the copy exact, and returns.
//
// Each round reads only the files whose change time is new, and sends only the blocks that differ. Send preserves the
// same attributes as Export and Import, and follows no symlink. If Send fails, it also sends the error to the receiver.
func Send(ctx context.Context, dir string, to io.Writer, quiet <-chan struct{}) error {
	s := newSender(dir, to, quiet)

	err := s.run(ctx)
	if err != nil {
		// These writes may fail too, because the connection may be the cause of the error.
		_ = s.archive.WriteHeader(&tar.Header{Typeflag: opError, Name: ".", Linkname: err.Error()})
		_ = s.output.Flush()
	}

	return err
}

// Copy copies a source directory into an empty private directory. The source must not change meanwhile. It preserves
// the same attributes as [Send].
func Copy(ctx context.Context, from, to string) error {
	quiet := make(chan struct{})
	close(quiet)

	stream, writer := io.Pipe()
	defer stream.Close() //nolint:errcheck // closing an io.Pipe never fails

	go func() { _ = writer.CloseWithError(Send(ctx, from, writer, quiet)) }()

	return Receive(ctx, stream, ReceiveOptions{Dir: to, Free: func() (int64, error) { return Available(to) }})
}

type sender struct {
	dir           string
	output        *bufio.Writer
	archive       *tar.Writer
	quiet         <-chan struct{}
	tracksChanges bool
	top           *sentEntry
	buffer        []byte
	zeros         []byte
}

func newSender(dir string, to io.Writer, quiet <-chan struct{}) *sender {
	s := &sender{
		dir:           dir,
		output:        bufio.NewWriterSize(to, blockSize),
		quiet:         quiet,
		tracksChanges: tracksChanges(dir),
		top:           &sentEntry{kind: unix.S_IFDIR, children: map[string]*sentEntry{}},
		buffer:        make([]byte, blockSize),
		zeros:         make([]byte, blockSize),
	}

	s.archive = tar.NewWriter(s.output)

	return s
}

// A sentEntry remembers what [Send] has already transferred of one file or directory, so that only
// later changes need to be sent.
type sentEntry struct {
	kind     uint32 // such as unix.S_IFDIR; 0 for a further hard link
	name     string // the path; only set if the file has further hard links
	original *sentEntry

	stamp    stamp              // the stamp of the source file when it was sent; zero if unreliable
	xattrs   []string           // the names of the extended attributes
	blocks   map[int64]checksum // by offset; blocks that are not listed contain only zeros
	children map[string]*sentEntry
}

// A checksum is the first half of a SHA-256.
type checksum [sha256.Size / 2]byte

func (s *sender) isQuiet() bool {
	select {
	case <-s.quiet:
		return true
	default:
		return false
	}
}

func (s *sender) run(ctx context.Context) error {
	previous := int64(math.MaxInt64)
	caughtUp := false

	for number := 0; !s.isQuiet(); number++ {
		read, err := s.round(ctx, true)
		if err != nil {
			return err
		}

		// Do not compare with the first round, in which all files may have been too recently changed to be settled.
		stagnates := number > 1 && read >= previous
		caughtUp = caughtUp || read < smallRemainder || stagnates || number+1 >= maxRounds || !s.tracksChanges
		previous = read

		if err := s.endRound(ctx, caughtUp); err != nil {
			return err
		}
	}

	if _, err := s.round(ctx, false); err != nil {
		return err
	}

	return s.signal(opEnd)
}

func (s *sender) endRound(ctx context.Context, caughtUp bool) error {
	if !caughtUp {
		return s.signal(opRound)
	}

	if err := s.signal(opCaughtUp); err != nil {
		return err
	}

	pause, cancel := context.WithTimeout(ctx, roundPause)
	defer cancel()

	select {
	case <-s.quiet:
	case <-pause.Done():
	}

	return ctx.Err()
}

// signal sends a control message without data, such as opAlive, to the receiving side of the
// transfer, and flushes the output.
func (s *sender) signal(op byte) error {
	if err := s.archive.WriteHeader(&tar.Header{Typeflag: op, Name: "."}); err != nil {
		return err
	}

	return s.output.Flush()
}

// round scans the source directory once, sends what has changed since the last scan, and returns
// the number of bytes read. live says whether jails may still be writing to the directory.
func (s *sender) round(ctx context.Context, live bool) (read int64, err error) {
	var st unix.Stat_t
	if err := unix.Lstat(s.dir, &st); err != nil {
		return 0, &fs.PathError{Op: "stat", Path: s.dir, Err: err}
	}

	dir, err := open(unix.AT_FDCWD, s.dir, &st)
	if err != nil {
		return 0, err
	}
	defer dir.Close() //nolint:errcheck // read-only

	r := &sendRound{sender: s, live: live, device: st.Dev, originals: map[fileID]*sentEntry{}}
	err = r.sendChildren(ctx, dir, ".", s.top, &st)

	return r.read, err
}

// A sendRound is one scan in which [Send] transfers the changes of the source directory. It opens
// each file relative to its parent's file descriptor, because a jail could replace any part of a
// path with a symlink. Each sentEntry must always describe what the other side has, even if the
// scan skips that file.
type sendRound struct {
	*sender

	live      bool // the files may change
	device    uint64
	originals map[fileID]*sentEntry // the first name of each file with hard links
	items     int
	read      int64
}

// A place locates one file for [Send], both on disk and in the in-memory tree of the files that
// were already sent.
type place struct {
	parent   int // the descriptor of the parent directory
	base     string
	name     string // the path in the volume
	siblings map[string]*sentEntry
}

func (p place) sent() *sentEntry { return p.siblings[p.base] }

// count counts one more file or block in the current scan, and fails if there are more than
// maxItems. At regular intervals, it also sends a keep-alive message to the receiving side.
func (r *sendRound) count(ctx context.Context) error {
	r.items++

	switch {
	case r.items > maxItems:
		return fmt.Errorf("the volume has more than %d files and blocks: "+
			"use keel volume export and keel volume import instead", maxItems)
	case r.items%itemsPerSignOfLife == 0:
		return errors.Join(ctx.Err(), r.signal(opAlive))
	default:
		return ctx.Err()
	}
}

func (r *sendRound) sendChildren(ctx context.Context, dir *os.File, name string, sent *sentEntry, st *unix.Stat_t) error {
	children, err := dir.Readdirnames(-1)
	if err != nil {
		return err
	}

	slices.Sort(children)

	at := func(base string) place {
		return place{parent: int(dir.Fd()), base: base, name: path.Join(name, base), siblings: sent.children}
	}

	for base := range sent.children {
		if _, exists := slices.BinarySearch(children, base); exists {
			continue
		}

		if err := r.remove(at(base)); err != nil {
			return err
		}
	}

	for _, base := range children {
		if r.live && r.isQuiet() {
			return nil // the jails are down, and the last round has to look at the rest anyway
		}

		err := r.sendEntry(ctx, at(base))
		if canWait := r.live && isTransient(err); err != nil && !canWait {
			return err
		}
	}

	if r.live {
		return nil // send the attributes last: new files would change the time, and inherit the ACL
	}

	xattrs, err := fileXattrRecords(dir)
	if err != nil {
		return err
	}

	return r.archive.WriteHeader(headerOf(opAttributes, name, st, xattrs))
}

// remove tells the receiving side to delete the file or directory tree at p. It does nothing if
// that path was never sent.
func (r *sendRound) remove(p place) error {
	sent := p.sent()
	if sent == nil {
		return nil
	}

	for base := range sent.children {
		err := r.remove(place{base: base, name: p.name + "/" + base, siblings: sent.children})
		if err != nil {
			return err
		}
	}

	delete(p.siblings, p.base)

	return r.archive.WriteHeader(&tar.Header{Typeflag: opRemove, Name: p.name})
}

// replace tells the receiving side to delete whatever it has at p, and to create the file that
// header describes. It remembers entry as what was sent for that path.
func (r *sendRound) replace(p place, entry *sentEntry, header *tar.Header) error {
	if err := r.remove(p); err != nil {
		return err
	}

	p.siblings[p.base] = entry

	return r.archive.WriteHeader(header)
}

func (r *sendRound) sendEntry(ctx context.Context, p place) error {
	if err := r.count(ctx); err != nil {
		return err
	}

	if err := checkName(p.name); err != nil {
		return err
	}

	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_REALTIME, &now); err != nil {
		return err
	}

	var st unix.Stat_t
	if err := unix.Fstatat(p.parent, p.base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return &fs.PathError{Op: "stat", Path: p.name, Err: err}
	}

	id := fileID{device: st.Dev, inode: st.Ino}
	if original := r.originals[id]; original != nil {
		return r.sendLink(p, original)
	}

	var err error

	switch kindOf(&st) {
	case unix.S_IFDIR:
		return r.sendDirectory(ctx, p, &st)
	case unix.S_IFREG:
		err = r.sendFile(ctx, p, &st)
	case unix.S_IFLNK, unix.S_IFIFO:
		err = r.sendSpecial(p, &st)
	default:
		return r.remove(p) // a socket or a device node
	}

	if err != nil {
		return err
	}

	sent := p.sent()
	sent.stamp = stamp{}

	if current := stampOf(&st); r.tracksChanges && current.isSettled(now) {
		sent.stamp = current
	}

	if st.Nlink > 1 {
		sent.name = p.name
		r.originals[id] = sent
	}

	return nil
}

func kindOf(st *unix.Stat_t) uint32 { return uint32(st.Mode & unix.S_IFMT) }

func (e *sentEntry) isCurrent(st *unix.Stat_t) bool {
	return e != nil && e.stamp == stampOf(st)
}

func (r *sendRound) sendLink(p place, original *sentEntry) error {
	if sent := p.sent(); sent != nil && sent.original == original {
		return nil
	}

	header := &tar.Header{Typeflag: tar.TypeLink, Name: p.name, Linkname: original.name}

	return r.replace(p, &sentEntry{original: original}, header)
}

func (r *sendRound) sendDirectory(ctx context.Context, p place, st *unix.Stat_t) error {
	if st.Dev != r.device {
		return errMountPoint(p.name)
	}

	dir, err := open(p.parent, p.base, st)
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // read-only

	if sent := p.sent(); sent == nil || sent.kind != unix.S_IFDIR {
		empty := &sentEntry{kind: unix.S_IFDIR, children: map[string]*sentEntry{}}
		if err := r.replace(p, empty, &tar.Header{Typeflag: tar.TypeDir, Name: p.name}); err != nil {
			return err
		}
	}

	return r.sendChildren(ctx, dir, p.name, p.sent(), st)
}

// sendSpecial sends a symlink or a FIFO.
func (r *sendRound) sendSpecial(p place, st *unix.Stat_t) (err error) {
	if p.sent().isCurrent(st) {
		return nil
	}

	header := headerOf(tar.TypeFifo, p.name, st, nil)

	if kindOf(st) == unix.S_IFLNK {
		header.Typeflag = tar.TypeSymlink

		header.Linkname, err = readSymlink(p.parent, p.base)
		if err != nil {
			return err
		}
	}

	return r.replace(p, &sentEntry{kind: kindOf(st)}, header)
}

// sendFile sends a regular file if it has changed. On FreeBSD, the change time is only reliable after a flush, so
// sendFile first flushes the file and updates the given stat result.
func (r *sendRound) sendFile(ctx context.Context, p place, st *unix.Stat_t) error {
	if !stampsNeedFlush && p.sent().isCurrent(st) {
		r.items += len(p.sent().blocks)
		return nil
	}

	file, err := open(p.parent, p.base, st)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // read-only

	if r.live || stampsNeedFlush {
		if err := flush(file); err != nil {
			return &fs.PathError{Op: "flush", Path: p.name, Err: err}
		}
	}

	if stampsNeedFlush {
		if err := unix.Fstat(int(file.Fd()), st); err != nil {
			return &fs.PathError{Op: "stat", Path: p.name, Err: err}
		}

		if p.sent().isCurrent(st) {
			r.items += len(p.sent().blocks)
			return nil
		}
	}

	return r.sendChangedFile(ctx, p, file, st)
}

func (r *sendRound) sendChangedFile(ctx context.Context, p place, file *os.File, st *unix.Stat_t) error {
	xattrs, err := fileXattrRecords(file)
	if err != nil {
		return err
	}

	// The receiver never removes an extended attribute, so recreate the file if the set of names has changed.
	names := slices.Sorted(maps.Keys(xattrs))
	sent := p.sent()
	if sent == nil || sent.kind != unix.S_IFREG || !slices.Equal(sent.xattrs, names) {
		if err := r.remove(p); err != nil {
			return err
		}

		p.siblings[p.base] = &sentEntry{kind: unix.S_IFREG, xattrs: names}
	}

	if err := r.archive.WriteHeader(positioned(opOpen, p.name, st.Size)); err != nil {
		return err
	}

	// Do not wrap the error, so that isTransient cannot match it. The file must not be skipped now, because its
	// sentEntry no longer describes the copy.
	if err := r.sendBlocks(ctx, file, st.Size, p.sent()); err != nil {
		return fmt.Errorf("file %q: %s", p.name, err.Error())
	}

	return r.archive.WriteHeader(headerOf(opAttributes, p.name, st, xattrs))
}

// sendBlocks reads a file up to the given size, and sends the blocks that differ from the receiver's copy.
func (r *sendRound) sendBlocks(ctx context.Context, file *os.File, size int64, sent *sentEntry) error {
	previous := sent.blocks
	sent.blocks = map[int64]checksum{}

	for offset := int64(0); offset < size; {
		if err := r.count(ctx); err != nil {
			return err
		}

		block := r.buffer[:min(blockSize, size-offset)]

		length, err := file.ReadAt(block, offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}

		clear(block[length:]) // the file has shrunk, so its stamp is outdated too
		r.read += int64(length)

		if bytes.Equal(block, r.zeros[:len(block)]) {
			offset = skipHole(file, offset+int64(len(block)), size)
			continue
		}

		if err := r.sendBlock(block, offset, previous, sent); err != nil {
			return err
		}

		offset += int64(len(block))
	}

	for offset := range previous {
		if _, hasData := sent.blocks[offset]; hasData || offset >= size {
			continue
		}

		if err := r.write(opOverwrite, offset, r.zeros[:min(blockSize, size-offset)]); err != nil {
			return err
		}
	}

	return nil
}

func (r *sendRound) sendBlock(block []byte, offset int64, previous map[int64]checksum, sent *sentEntry) error {
	hash := sha256.Sum256(block)
	sum := checksum(hash[:])
	sent.blocks[offset] = sum

	before, hadData := previous[offset]
	switch {
	case !hadData:
		return r.write(opFill, offset, block)
	case before != sum:
		return r.write(opOverwrite, offset, block)
	default:
		return nil
	}
}

// skipHole returns the offset of the first block at or after offset that may contain data.
func skipHole(file *os.File, offset, size int64) int64 {
	data, err := file.Seek(offset, unix.SEEK_DATA)

	switch {
	case errors.Is(err, unix.ENXIO):
		return size
	case err != nil:
		return offset
	default:
		return max(offset, data-data%blockSize)
	}
}

func (r *sendRound) write(op byte, offset int64, data []byte) error {
	header := positioned(op, ".", offset)
	header.Size = int64(len(data))

	if err := r.archive.WriteHeader(header); err != nil {
		return err
	}

	_, err := r.archive.Write(data)

	return err
}

func positioned(op byte, name string, position int64) *tar.Header {
	return &tar.Header{
		Typeflag:   op,
		Name:       name,
		PAXRecords: map[string]string{paxPosition: strconv.FormatInt(position, 10)},
	}
}

func headerOf(op byte, name string, st *unix.Stat_t, xattrs map[string]string) *tar.Header {
	return &tar.Header{
		Format:     tar.FormatPAX,
		Typeflag:   op,
		Name:       name,
		Mode:       int64(st.Mode &^ unix.S_IFMT),
		Uid:        int(st.Uid),
		Gid:        int(st.Gid),
		ModTime:    time.Unix(st.Mtim.Unix()),
		PAXRecords: xattrs,
	}
}

// fileXattrRecords returns the ACLs, file capabilities and user extended attributes of an open
// file, as PAX records for a tar header.
func fileXattrRecords(file *os.File) (map[string]string, error) {
	names, err := listFileXattrs(file)
	if err != nil {
		return nil, &fs.PathError{Op: "list the extended attributes of", Path: file.Name(), Err: err}
	}

	return portableRecords(file.Name(), names, func(name string) ([]byte, error) {
		return getFileXattr(file, name)
	})
}
