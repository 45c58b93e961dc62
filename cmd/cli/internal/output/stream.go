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
func (s *Stream) Unwrap() io.Writer { return s.w }

// OnError sets the function to call after a failed write.
func (s *Stream) OnError(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onError = f
}

func (s *Stream) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.used = true

	if s.err != nil {
		return 0, s.err
	}

	n, err := s.w.Write(p)
	if err != nil {
		s.err = err
		if s.onError != nil {
			s.onError()
		}
	}

	return n, err
}

// Used reports whether a write was attempted.
func (s *Stream) Used() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used
}

// Err returns the error of the failed write, if any.
func (s *Stream) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}
