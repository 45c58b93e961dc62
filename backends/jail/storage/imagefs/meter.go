package imagefs

import (
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

// These constants limit the CPU time for extracting one archive: a base amount, plus an allowance
// for each entry and for each MiB read and written. Real images stay far below the limit; an
// ordinary entry takes 0.1 to 0.5 ms. A small but expensive archive, such as one with many deep
// paths, soon exceeds it.
const (
	baseTime          = 10 * time.Second
	timePerEntry      = 2 * time.Millisecond
	timePerMiBRead    = 30 * time.Second
	timePerMiBWritten = time.Second / 8
)

// maxStall is how long the extraction may run without progress. Time spent waiting for input is not included.
const maxStall = 2 * time.Minute

// A Meter tracks the progress of one [Unpack], so that another goroutine can detect an extraction that takes too long.
// The zero value is ready for use.
type Meter struct {
	// OnSpend, if set, receives the bytes of disk space that an entry needs, before the entry is written.
	OnSpend func(size int64)

	read    atomic.Int64 // compressed bytes
	written atomic.Int64 // bytes in files
	entries atomic.Int64
	waiting atomic.Bool // the extraction is waiting for input

	// Only Check uses these fields.
	seenSteps    int64
	lastProgress time.Duration
}

// Check returns an error if the extraction has used too much CPU time for what it has read and written, or if it is
// stuck. Both cpu and elapsed are measured from the start of Unpack. Call Check regularly, from one goroutine.
//
// Waiting for input has no limit here, because a slow download is not the fault of the archive.
func (m *Meter) Check(cpu, elapsed time.Duration) error {
	allowed := baseTime + timePerEntry*time.Duration(m.entries.Load())
	allowed += scale(timePerMiBRead, m.read.Load()) + scale(timePerMiBWritten, m.written.Load())

	if cpu > allowed {
		return fmt.Errorf("the first %d KiB of the archive took more than %s of CPU time, which no ordinary image needs",
			m.read.Load()>>10, allowed.Round(time.Second))
	}

	if steps := m.entries.Load() + m.written.Load(); steps != m.seenSteps || m.waiting.Load() {
		m.seenSteps = steps
		m.lastProgress = elapsed
	}

	if elapsed-m.lastProgress > maxStall {
		return fmt.Errorf("unpacking has made no progress for %s: check the disk of the agent's --state-dir", maxStall)
	}

	return nil
}

func scale(perMiB time.Duration, size int64) time.Duration {
	return perMiB / 1024 * time.Duration(size/1024)
}

// input wraps r to count the compressed bytes that are read.
func (m *Meter) input(r io.Reader) io.Reader {
	return readerFunc(func(p []byte) (int, error) {
		n, err := r.Read(p)
		m.read.Add(int64(n))

		return n, err
	})
}

// awaited wraps r so that the Meter knows when the extraction is blocked on input, and does not
// mistake a slow download for a hang.
func (m *Meter) awaited(r io.Reader) io.Reader {
	return readerFunc(func(p []byte) (int, error) {
		m.waiting.Store(true)
		defer m.waiting.Store(false)

		return r.Read(p)
	})
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
