package application

import (
	"context"
	"io"
	"net/http"
	"sync"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
)

// Locks lets only one client at a time change each application. A lock is held for as long as the client's connection
// is open, so a client that is killed leaves no lock behind. The zero value is ready to use.
type Locks struct {
	held sync.Map // the names of the locked applications
}

// Serve implements [jailapi.LockApplication]. It holds the lock until the client disconnects or ctx is done. If Serve
// returns an error, it has not written a response.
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

	_ = http.NewResponseController(w).Flush() // if the client is gone, the select below returns at once

	select {
	case <-ctx.Done():
	case <-r.Context().Done():
	}

	return nil
}
