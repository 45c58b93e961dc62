package volumefs

import (
	"bytes"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

func makeSparse(name string, buffer []byte) error {
	// Skip a file with capabilities, because any change of its content would remove them.
	xattrs, err := listXattrs(name)
	if err != nil || slices.Contains(xattrs, "security.capability") {
		return err
	}

	file, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // nothing is buffered

	var st unix.Stat_t
	if err := unix.Fstat(int(file.Fd()), &st); err != nil {
		return err
	}

	for offset := int64(0); offset < st.Size; offset += int64(len(buffer)) {
		chunk := buffer[:min(st.Size-offset, int64(len(buffer)))]
		if _, err := file.ReadAt(chunk, offset); err != nil {
			return err
		}

		punchZeros(file, chunk, offset)
	}

	return unix.UtimesNano(name, []unix.Timespec{st.Atim, st.Mtim})
}

// punchZeros turns a file's blocks of zeros into holes. The data argument is the file's content at the given offset.
func punchZeros(file *os.File, data []byte, offset int64) {
	const mode = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE

	var zeros [holeSize]byte

	for start := 0; start < len(data); {
		end := start
		for bytes.HasPrefix(data[end:], zeros[:]) {
			end += holeSize
		}

		if end > start {
			_ = unix.Fallocate(int(file.Fd()), mode, offset+int64(start), int64(end-start)) // zeros are fine too
		}

		start = end + holeSize
	}
}
