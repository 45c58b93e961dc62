package application

import (
	"context"
	"io"
	"net/http"
	"sync"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
)

// Locks lets one client at a time change each application. A lock lasts as long as a connection, so a client
// that is killed leaves none behind. The zero value is ready to use.
type Locks struct {
	held sync.Map // by name
}

// Serve implements [jailapi.LockApplication]. It returns when the client is gone or ctx is done, and returns an
// error only if it has not begun a response.
func (l *Locks) Serve(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	// A server notices a closed connection only once the body has been read.
	if _, err := io.Copy(io.Discard, http.MaxBytesReader(w, r.Body, 1<<10)); err != nil {
		return jailapi.Invalid.Errorf("read the request: %v", err)
	}

	name := r.PathValue("name")
	if _, isHeld := l.held.LoadOrStore(name, true); isHeld {
		return jailapi.Conflict.Errorf("another command is changing application %s", document.Printable(name))
	}
	defer l.held.Delete(name)

	_ = http.NewResponseController(w).Flush() // if the client is gone, the request is done

	select {
	case <-ctx.Done():
	case <-r.Context().Done():
	}

	return nil
}
