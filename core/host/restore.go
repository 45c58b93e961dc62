package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/pmezard/go-difflib/difflib"
	"golang.org/x/sys/unix"
)

// Restore returns the path of a file record to its recorded state, and may be repeated. It
// keeps a new directory in which other programs have put files.
// It never writes a backup that fails its checksum.
//
// The recorders are told what it changes.
func (l *UndoLog) Restore(ctx context.Context, r *UndoRecord, recorders ...Recorder) error {
	tree := l.tree.WithUndo(ctx, Recorders(recorders))
	tree.own = r.IsOwn()

	if tree.own {
		if err := tree.Preserve(ctx, Recorders(recorders), Replace, r.Path()); err != nil {
			return err
		}
	}

	return pathError("restore", r.Path(), l.restore(ctx, tree, r))
}

func (l *UndoLog) restore(ctx context.Context, tree *Tree, r *UndoRecord) error {
	state := r.File
	path := r.Path()

	content := io.Reader(strings.NewReader(""))
	if state.SHA256 != "" {
		backup, closeBackup, err := l.open(r.Backup, state.SHA256)
		if err != nil {
			return err
		}
		defer closeBackup()

		content = backup
	}

	switch {
	case state.Absent:
		if _, err := tree.remove(path); !errors.Is(err, errNotEmpty) {
			return err
		}
		return nil
	case state.Mode.Type() == linkType:
		if _, err := tree.symlink(string(state.Link), path); err != nil {
			return err
		}
	case state.Mode.IsDir():
		if _, err := tree.mkdir(path, 0o700); err != nil {
			return err
		}
	case state.SHA256 != "":
		if _, err := tree.put(ctx, path, content, Attr{restore: state, Shared: state.Shared}); err != nil {
			return err
		}
	}

	return tree.restoreMetadata(state)
}

// RevertEdit applies the reverse of the edit from before to after to current, line by line.
// It removes a line only while current has more copies of it than before, and inserts one
// only while it has fewer, which makes it idempotent.
func RevertEdit(before, after, current string) string {
	original := terminatedLines(before)
	edited := terminatedLines(after)
	now := terminatedLines(current)

	surplus := surplusLines(now, original)
	position := positionsIn(now, edited)
	inserted := make([]string, len(now)+1) // before each line of now, and at the end
	changed := false

	for _, op := range lineChanges(edited, original) {
		if op.Tag == 'e' { // equal
			continue
		}

		for i := op.I1; i < op.I2; i++ {
			line := edited[i]
			if surplus[line] <= 0 {
				continue
			}

			at := position[i]
			if at == len(now) || now[at] != line { // it was moved
				at = slices.Index(now, line)
			}

			now[at] = ""
			surplus[line]--
			changed = true
		}

		for _, line := range original[op.J1:op.J2] {
			if surplus[line] < 0 {
				inserted[position[op.I1]] += line
				surplus[line]++
				changed = true
			}
		}
	}

	if !changed {
		return current
	}

	for i, line := range now {
		inserted[i] += line
	}

	return strings.Join(inserted, "")
}

// lineChanges returns how to get from a to b. The search is quadratic, so in long texts all between the
// first and the last difference counts as replaced.
func lineChanges(a, b []string) []difflib.OpCode {
	const maxSearched = 10_000 // lines

	if max(len(a), len(b)) <= maxSearched {
		return difflib.NewMatcher(a, b).GetOpCodes()
	}

	start := 0
	for start < min(len(a), len(b)) && a[start] == b[start] {
		start++
	}

	endA := len(a)
	endB := len(b)

	for min(endA, endB) > start && a[endA-1] == b[endB-1] {
		endA--
		endB--
	}

	return []difflib.OpCode{
		{Tag: 'e', I2: start, J2: start},
		{Tag: 'r', I1: start, I2: endA, J1: start, J2: endB},
		{Tag: 'e', I1: endA, I2: len(a), J1: endB, J2: len(b)},
	}
}

// terminatedLines splits a text into lines that all end with a newline.
func terminatedLines(text string) (lines []string) {
	for line := range strings.Lines(text) {
		lines = append(lines, strings.TrimSuffix(line, "\n")+"\n")
	}
	return lines
}

// surplusLines returns how many more copies of each line there are in lines than in base.
func surplusLines(lines, base []string) map[string]int {
	surplus := map[string]int{}
	for _, line := range lines {
		surplus[line]++
	}
	for _, line := range base {
		surplus[line]--
	}

	return surplus
}

// positionsIn returns the index in now of each line of earlier, and of its end. For a line
// that is gone, it is where that line would be.
func positionsIn(now, earlier []string) []int {
	position := make([]int, len(earlier)+1)
	for _, op := range lineChanges(earlier, now) {
		for i := op.I1; i <= op.I2; i++ {
			position[i] = min(op.J1+i-op.I1, op.J2)
		}
	}

	return position
}

func (t *Tree) restoreMetadata(s *FileState) error {
	p, err := t.walk(string(s.Path), walkOptions{})
	if err != nil {
		return err
	}
	defer p.close()

	if p.there && p.info.mode.Type() != s.Mode.Type() {
		return fmt.Errorf("is now %s", p.info.Kind())
	}
	if s.Mode.Type() == linkType {
		return unix.Fchownat(p.dir.fd, p.name, s.UID, s.GID, unix.AT_SYMLINK_NOFOLLOW)
	}

	f, err := p.openEither()
	if err != nil {
		return err
	}
	defer f.close()

	differs := f.info.mode != s.Mode || f.info.UID != s.UID || f.info.GID != s.GID
	if differs && !f.info.IsDir() && f.info.Links > 1 {
		return fmt.Errorf("has %d hard links, which would all change", f.info.Links)
	}

	if differs {
		if err := t.record(p, change{metadataOnly: true}); err != nil {
			return err
		}
	}

	// What could be restored is synced, also after an error.
	applyErr := s.apply(f.fd)
	syncErr := syncFD(f.fd)
	return cmp.Or(applyErr, syncErr)
}

// apply sets the owner first, because that clears set-id bits and capabilities.
func (s *FileState) apply(fd int) error {
	if err := unix.Fchown(fd, s.UID, s.GID); err != nil {
		return err
	}

	// Each attribute is restored, even if another one cannot be.
	aclErr := setACL(fd, nil)
	xattrErr := writeXattrs(fd, s.Xattrs)
	modeErr := unix.Fchmod(fd, sysMode(s.Mode))
	return cmp.Or(aclErr, xattrErr, modeErr)
}
