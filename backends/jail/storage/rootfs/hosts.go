package rootfs

import (
	"bytes"
	"errors"
	"io"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/host"
)

const (
	// slotSize is the number of bytes to whose multiples a line is padded, so that most new entries fit in the place of
	// a removed entry.
	slotSize = 32

	maxHostsFile = 1 << 20
)

// A slot is one line of a hosts file.
type slot struct {
	offset int
	size   int // in bytes, including the newline
}

// UpdateHosts edits the hosts(5) file at path so that it contains exactly the given lines, in any order. It creates the
// file if it is missing, and repairs it if it is damaged.
//
// The file is edited in place, because running jails have it mounted and would not see a replacement. Unchanged lines
// keep their offsets, so a lookup during the update still finds them.
func UpdateHosts(path string, lines []string) (err error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	if err := file.Chmod(0o644); err != nil { // regardless of the umask
		return err
	}

	content, err := io.ReadAll(file)
	if err != nil {
		return err
	}

	// A full disk may have left half a line.
	end := bytes.LastIndexByte(content, '\n') + 1
	if end < len(content) {
		if err := file.Truncate(int64(end)); err != nil {
			return err
		}
	}

	missing := make(map[string]bool, len(lines))
	for _, line := range lines {
		missing[line] = true
	}

	free, err := removeOthers(file, string(content[:end]), missing)
	if err != nil {
		return err
	}

	for _, line := range lines {
		if !missing[line] {
			continue
		}

		delete(missing, line)

		place := slot{offset: end, size: (len(line)/slotSize + 1) * slotSize}
		i := slices.IndexFunc(free, func(s slot) bool { return s.size > len(line) })
		if i >= 0 {
			place = free[i]
			free = slices.Delete(free, i, i+1)
		} else {
			end += place.size
		}

		if err := place.write(file, line); err != nil {
			return err
		}
	}

	return nil
}

// removeOthers blanks out each line of a hosts file that is not in wanted, and returns the
// positions of all blank lines, for reuse. It deletes from wanted the lines that the file already
// has, leaving those that must be added.
func removeOthers(file *os.File, content string, wanted map[string]bool) (free []slot, err error) {
	offset := 0
	for line := range strings.Lines(content) {
		place := slot{offset: offset, size: len(line)}
		offset += place.size

		text := strings.TrimRight(line, " \n")
		if wanted[text] {
			delete(wanted, text)
			continue
		}

		free = append(free, place)

		if text == "" {
			continue
		}

		if err := place.write(file, ""); err != nil {
			return nil, err
		}
	}

	return free, nil
}

func (s slot) write(file *os.File, text string) error {
	padded := text + strings.Repeat(" ", s.size-len(text)-1) + "\n"
	_, err := file.WriteAt([]byte(padded), int64(s.offset))

	return err
}

// HasOwnHosts reports whether /etc/hosts below root has an entry for a global unicast address, rather than only the
// usual loopback entries. It also returns true if the file exists but cannot be read.
func HasOwnHosts(root string) bool {
	tree, err := host.OpenTree(root)
	if err != nil {
		return !host.IsMissing(err)
	}
	defer tree.Close() //nolint:errcheck // read-only

	_, content, err := tree.Load("/etc/hosts", true, maxHostsFile)
	if err != nil {
		return !host.IsMissing(err)
	}

	for line := range strings.Lines(string(content)) {
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}

		if address, _ := netip.ParseAddr(words[0]); address.IsGlobalUnicast() {
			return true
		}
	}

	return false
}

// PruneHosts removes the files in dir for which the keep function returns false.
func PruneHosts(dir string, keep func(name string) bool) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if !keep(entry.Name()) {
			err = errors.Join(err, os.Remove(dir+"/"+entry.Name()))
		}
	}

	return err
}
