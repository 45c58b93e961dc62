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

// A handler returns an error only if it has not begun its response.
type handler func(http.ResponseWriter, *http.Request) error

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := h(w, r); err != nil {
		_ = send(w, r, int(reasonOf(err)), jailapi.Error{Message: err.Error()}) // a string can be encoded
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

// An operation answers a request for the named object.
type operation func(ctx context.Context, r request) (status int, response any, err error)

// buffered returns a handler that reads the whole request, and sends the result of an operation.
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

// reasonOf is [jailapi.ReasonOf], and also classifies the errors of archives, registries, restic and validation.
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

// maxBody is the maximum size of a document.
const maxBody = 256 << 10

// read returns the body of a request.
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

// unlessBusy returns the error of a request, with status 503 if the agent did not begin
// with it.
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
