package logfile

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"
)

const (
	// maxText is the longest text of one record, in bytes. A longer line is split into several records.
	maxText = 16 << 10

	// maxPending is how many bytes of records are kept in memory while the file cannot be written.
	maxPending = 1 << 20

	// maxOvershoot is how many bytes a file may grow beyond MaxSize, so that a rotation does not split a line.
	maxOvershoot = 1 << 20

	retryInterval = time.Second
)

// A Writer appends output to a log. It never fails and never waits for disk space, because the command that produces
// the output would then die of SIGPIPE or hang. On a full disk, the Writer keeps some output in memory and drops the
// rest. It later notes in the log how much was lost.
//
// Several Writers may use the same log, for example while the children of an earlier command are still running.
type Writer struct {
	now func() time.Time

	mu      sync.Mutex
	file    file
	pending []byte // records that are not written yet
	dropped int    // bytes of output that were dropped after the last pending record
	cause   error  // the error of the last failed write
	retry   *time.Timer
}

// NewWriter returns a Writer for the log at path.
func NewWriter(path string, now func() time.Time) *Writer {
	// Growing the buffer would leave garbage behind, whereas the unused part of a large buffer takes no memory.
	return &Writer{now: now, file: newFile(path), pending: make([]byte, 0, maxPending)}
}

// Write appends output to the log. It always reports success.
func (w *Writer) Write(output []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if len(w.pending) >= maxPending {
		w.flush()
	}

	if len(w.pending) >= maxPending {
		w.dropped += len(output)
		return len(output), nil
	}

	w.add(output)
	w.flush()

	return len(output), nil
}

// Close makes a last attempt to write what is pending.
func (w *Writer) Close() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.flush()

	if w.retry != nil {
		w.retry.Stop()
	}
}

// add splits output into timestamped log lines, and queues them for writing.
func (w *Writer) add(output []byte) {
	now := appendTime(make([]byte, 0, len(TimeFormat)), w.now())

	for len(output) > 0 {
		text, _, complete := bytes.Cut(output[:min(len(output), maxText)], []byte("\n"))
		output = output[len(text):]

		record := Record{Time: now, Kind: Partial, Text: text}
		if complete {
			record.Kind = Full
			output = output[1:]
		}

		w.pending = record.Append(w.pending)
	}
}

// flush writes the queued log lines to the file. If that fails, it schedules another attempt.
func (w *Writer) flush() {
	for len(w.pending) > 0 {
		written, err := w.write(w.pending)
		w.pending = w.pending[:copy(w.pending, w.pending[written:])]

		if w.dropped > 0 && len(w.pending) < maxPending {
			w.add(fmt.Appendf(nil, "\nkeel: %d bytes of output were lost: %v\n", w.dropped, w.cause))
			w.dropped = 0
		}

		if err != nil {
			w.cause = err
			w.flushLater()

			return
		}
	}
}

func (w *Writer) flushLater() {
	if w.retry != nil {
		w.retry.Reset(retryInterval)
		return
	}

	w.retry = time.AfterFunc(retryInterval, func() {
		w.mu.Lock()
		defer w.mu.Unlock()

		w.flush()
	})
}

// write appends as many whole records as belong in the current file, and returns the number of bytes written. If the
// file is full, write rotates it instead and returns 0.
func (w *Writer) write(records []byte) (int, error) {
	if err := w.file.open(); err != nil {
		return 0, err
	}

	if w.isFull() {
		w.file.close()
		return 0, w.rotate(idOf(&w.file.info))
	}

	defer w.file.close()

	size := w.file.info.Size
	batch := fitting(records, MaxSize-size)

	written, err := w.file.write(batch)
	if err != nil && written > 0 {
		whole := bytes.LastIndexByte(batch[:written], '\n') + 1
		return whole, errors.Join(err, w.file.truncate(size+int64(whole)))
	}

	return written, err
}

// fitting cuts records, a buffer of whole log lines, down to about room bytes. It cuts at the end
// of the line that reaches the limit, so the result always has at least one line.
func fitting(records []byte, room int64) []byte {
	if room >= int64(len(records)) {
		return records
	}

	start := int(max(room-1, 0))

	return records[:start+bytes.IndexByte(records[start:], '\n')+1]
}

// isFull reports whether the open file must be rotated before the next record.
func (w *Writer) isFull() bool {
	size := w.file.info.Size
	return size >= MaxSize+maxOvershoot || (size >= MaxSize && !w.endsWithinLine())
}

// endsWithinLine reports whether the last record of the open file is a partial line.
func (w *Writer) endsWithinLine() bool {
	end := make([]byte, 2*maxText)
	if !w.file.readEnd(end) {
		return false
	}

	end = bytes.TrimSuffix(end, []byte("\n"))

	return Parse(end[bytes.LastIndexByte(end, '\n')+1:]).Kind == Partial
}

// rotate renames the file with the given FileID to NAME.1, and begins a new file with a Rotated record. Readers that
// have the old file open can still read it to the end.
func (w *Writer) rotate(id string) error {
	path := w.file.path

	if info, err := os.Stat(path); err != nil || FileID(info) != id {
		return nil // another Writer has just rotated the file
	}

	//nolint:forbidigo // core/host would be initialized too late; see program.go
	if err := os.Rename(path, path+OlderSuffix); err != nil {
		return err
	}

	_, err := w.write(Record{Time: FormatTime(w.now()), Kind: Rotated, Text: []byte(id)}.Append(nil))

	return err
}

// endLastLine queues a newline if the log does not end with one, as can happen after a power cut. The next record then
// begins on its own line.
func (w *Writer) endLastLine() {
	if w.file.open() != nil {
		return // write will run into the same error
	}
	defer w.file.close()

	if last := make([]byte, 1); w.file.readEnd(last) && last[0] != '\n' {
		w.pending = append(w.pending, '\n')
	}
}
