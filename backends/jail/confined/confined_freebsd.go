package confined

import (
	"os"

	"golang.org/x/sys/unix"
)

// The limit on data does not cover mmap(2), so it is one on the address space. Go reserves some of that.
const (
	memoryOption   = "-v"
	reservedMemory = 2 << 30
)

// Isolates reports whether a Sandbox keeps a program from other files.
func Isolates() bool { return false }

// Self returns the path of this program.
func Self() (string, error) { return os.Executable() }

// LimitSelf lets this process allocate a number of bytes.
func LimitSelf(size uint64) error {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_AS, &limit); err != nil {
		return err
	}

	limit.Cur = min(limit.Cur, int64(size+reservedMemory))

	return unix.Setrlimit(unix.RLIMIT_AS, &limit)
}

func hostMemory() uint64 {
	size, _ := unix.SysctlUint64("hw.physmem") // the minimum then applies

	return size
}

func (*Sandbox) enter(start func() error) error { return start() }
