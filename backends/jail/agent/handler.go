package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
)

// A handler is an HTTP handler that can fail. ServeHTTP sends the error as a [jailapi.Error], so a handler must return
// an error only if it has not begun to write its response.
type handler func(http.ResponseWriter, *http.Request) error

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := h(w, r); err != nil {
		// Encoding a string cannot fail.
		_ = send(w, r, int(reasonOf(err)), jailapi.Error{Message: err.Error()})
	}
}

type request struct {
	name      string
	body      []byte
	recreate  bool
	start     bool
	noStart   bool
	newRoot   bool
	replacing []string
	grace     apijail.Period
}

// An operation handles an API request whose body has already been read, and returns the HTTP status
// and the value to send in response.
type operation func(ctx context.Context, r request) (status int, response any, err error)

// buffered turns an operation into a handler. The handler reads the whole request before it calls the operation, and
// then sends the result.
func buffered(do operation) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		body, err := read(w, r)
		if err != nil {
			return err
		}

		query := r.URL.Query()

		status, response, err := do(r.Context(), request{
			name:      r.PathValue("name"),
			body:      body,
			recreate:  query.Get("recreate") == "true",
			newRoot:   query.Get(jailapi.NewRoot) == "true",
			start:     query.Get(jailapi.Start) == "true",
			noStart:   query.Get(jailapi.NoStart) == "true",
			grace:     apijail.Period(query.Get(jailapi.Grace)),
			replacing: query[jailapi.Replacing],
		})
		if err != nil {
			return err
		}

		return send(w, r, status, response)
	}
}

func send(w http.ResponseWriter, r *http.Request, status int, body any) error {
	kind := jailapi.Accepted(r.Header.Get("Accept"))

	text, err := jailapi.Marshal(body, kind)
	if err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}

	w.Header().Set("Content-Type", kind)
	w.WriteHeader(status)
	_, _ = w.Write(text) // the client may be gone

	return nil
}

// reasonOf returns the HTTP status for an error. It extends [jailapi.ReasonOf] with the errors for a bad archive, a
// failed pull, a failure of restic and a change of an immutable field.
func reasonOf(err error) jailapi.Reason {
	switch {
	case errors.Is(err, volumefs.ErrBadArchive):
		return jailapi.Invalid
	case errors.As(err, new(*image.PullError)), errors.Is(err, restic.ErrFailed):
		return jailapi.UpstreamFailed
	case errors.As(err, new(*apijail.ImmutableError)):
		return jailapi.Conflict
	default:
		return jailapi.ReasonOf(err)
	}
}

// maxBody is the maximum size of a request body that [read] accepts, in bytes.
const maxBody = 256 << 10

// read returns the body of a request, or an error if the body is incomplete or larger than maxBody.
func read(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	text, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if large := (*http.MaxBytesError)(nil); errors.As(err, &large) {
		return nil, jailapi.TooLarge.Errorf("the document is larger than %d KiB", maxBody>>10)
	}

	if err != nil {
		return nil, jailapi.Invalid.Errorf("the request is incomplete: %v", err)
	}

	return text, nil
}

// unlessBusy returns a 503 "try again" error if err means that work on the request never began,
// because the agent is shutting down or the request timed out while the jail was busy. It returns
// other errors unchanged.
func unlessBusy(ctx context.Context, err error) error {
	why := ""
	switch {
	case errors.Is(err, task.ErrStopped):
		why = "shutting down"
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil:
		why = "busy with this jail"
	default:
		return err
	}

	return jailapi.Unavailable.Errorf("the jail agent is %s, and has changed nothing: try again", why)
}
