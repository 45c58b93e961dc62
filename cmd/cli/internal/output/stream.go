package output

import (
	"io"
	"sync"
)

// Stream wraps standard output. It remembers the first write error and rejects all later
// writes.
type Stream struct {
	w io.Writer

	mu      sync.Mutex
	used    bool
	onError func()
	err     error
}

// NewStream returns a Stream that writes to w, and remembers whether a write has failed.
func NewStream(w io.Writer) *Stream { return &Stream{w: w} }

// Unwrap lets report.PainterFor detect a terminal.
func (o *Stream) Unwrap() io.Writer { return o.w }

// OnError sets the function to call after a failed write.
func (o *Stream) OnError(f func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.onError = f
}

func (o *Stream) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.used = true

	if o.err != nil {
		return 0, o.err
	}

	n, err := o.w.Write(p)
	if err != nil {
		o.err = err
		if o.onError != nil {
			o.onError()
		}
	}

	return n, err
}

// Used reports whether a write was attempted.
func (o *Stream) Used() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.used
}

// Err returns the error of the failed write, if any.
func (o *Stream) Err() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}
