package agent

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/tlspu/keel/api/jailapi"
)

// stallTimeout ends an export or an import whose client has stopped, because it keeps the volume busy.
const stallTimeout = 2 * time.Minute

// copyEndpoints returns the endpoints for which jailapi.CopiesData is true.
func (a *api) copyEndpoints() map[string]http.HandlerFunc {
	return map[string]http.HandlerFunc{
		jailapi.TakeSnapshot:   a.handleCopy(a.takeSnapshot),
		jailapi.DeleteSnapshot: a.handleCopy(a.deleteSnapshot),
		jailapi.RestoreVolume:  a.handleCopy(a.restoreVolume),
		jailapi.ImportVolume:   a.handleCopy(a.importVolume),
		jailapi.ExportVolume:   a.exportVolume,
		jailapi.GetBackups:     a.handleCopy(a.listBackups),
		jailapi.TakeBackup:     a.handleCopy(a.takeBackup),
		jailapi.RestoreBackup:  a.handleCopy(a.restoreBackup),
		jailapi.FindBackups:    a.handleCopy(a.findBackups),
		jailapi.RecoverVolume:  a.handleCopy(a.recoverVolume),
		jailapi.VerifyBackup:   a.handleCopy(a.verifyBackup),
	}
}

func liftDeadlines(w http.ResponseWriter) error {
	control := http.NewResponseController(w)

	return errors.Join(control.SetReadDeadline(time.Time{}), control.SetWriteDeadline(time.Time{}))
}

// handleCopy is like handle, without its time limits.
func (a *api) handleCopy(do func(http.ResponseWriter, *http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := liftDeadlines(w); err != nil {
			a.sendError(w, r, err)
			return
		}

		response, err := do(w, r)
		if err != nil {
			a.log.Warn("request failed", "method", r.Method, "path", r.URL.Path, "err", err)
			a.sendError(w, r, err)

			return
		}

		if r.Method != http.MethodGet {
			a.log.Info("request completed", "method", r.Method, "path", r.URL.Path, "result", response)
		}

		a.send(w, r, http.StatusOK, response)
	}
}

func (a *api) listSnapshots(ctx context.Context, r request) (int, any, error) {
	list, err := a.manager.Snapshots(ctx, r.name)

	return http.StatusOK, list, err
}

func parseMaxPause(r *http.Request) (time.Duration, error) {
	text := r.URL.Query().Get("maxPause")
	if text == "" {
		return jailapi.DefaultMaxPause, nil
	}

	limit, err := time.ParseDuration(text)
	if err != nil || limit < time.Millisecond || limit > jailapi.LongestPause {
		return 0, jailapi.Invalid.Errorf("the maximum pause must be a duration from 1ms to %s", jailapi.LongestPause)
	}

	return limit, nil
}

func (a *api) takeSnapshot(_ http.ResponseWriter, r *http.Request) (any, error) {
	maxPause, err := parseMaxPause(r)
	if err != nil {
		return nil, err
	}

	return a.manager.TakeSnapshot(r.Context(), r.PathValue("name"), maxPause)
}

func (a *api) deleteSnapshot(_ http.ResponseWriter, r *http.Request) (any, error) {
	return a.manager.DeleteSnapshot(r.Context(), r.PathValue("name"), r.URL.Query().Get("snapshot"))
}

func (a *api) restoreVolume(_ http.ResponseWriter, r *http.Request) (any, error) {
	query := r.URL.Query()

	return a.manager.RestoreVolume(r.Context(), r.PathValue("name"), query.Get("snapshot"), query.Get("only") == "true")
}

func (a *api) importVolume(w http.ResponseWriter, r *http.Request) (any, error) {
	body := &upload{body: r.Body, control: http.NewResponseController(w)}

	restored, err := a.manager.ImportVolume(
		r.Context(),
		r.PathValue("name"),
		r.URL.Query().Get("replace") == "true",
		body,
	)

	// A client that is still sending would see a broken pipe instead of the response.
	_, _ = io.CopyN(io.Discard, body, 4<<30)

	return restored, err
}

// An upload is a request body that may be slow, but must not stall.
type upload struct {
	body    io.Reader
	control *http.ResponseController
	err     error
}

func (u *upload) Read(p []byte) (n int, err error) {
	if u.err != nil {
		return 0, u.err
	}

	stalled := time.AfterFunc(stallTimeout, func() { _ = u.control.SetReadDeadline(time.Unix(1, 0)) })
	defer stalled.Stop()

	n, u.err = u.body.Read(p)

	return n, u.err
}

// A download is a response body that may be slow, but must not stall.
type download struct {
	w       http.ResponseWriter
	flushes bool // each write is sent at once
	begun   bool
}

func (d *download) Write(p []byte) (int, error) {
	if !d.begun {
		d.begun = true
		d.w.Header().Set("Content-Type", "application/x-tar")
	}

	control := http.NewResponseController(d.w)

	stalled := time.AfterFunc(stallTimeout, func() { _ = control.SetWriteDeadline(time.Unix(1, 0)) })
	defer stalled.Stop()

	n, err := d.w.Write(p)
	if err == nil && d.flushes {
		err = control.Flush()
	}

	return n, err
}

func (a *api) exportVolume(w http.ResponseWriter, r *http.Request) {
	body := &download{w: w}
	buffered := bufio.NewWriterSize(body, 256<<10)

	maxPause, err := parseMaxPause(r)
	if err == nil {
		err = liftDeadlines(w)
	}

	if err == nil {
		err = a.manager.ExportVolume(
			r.Context(),
			r.PathValue("name"),
			r.URL.Query().Get("snapshot"),
			maxPause,
			buffered,
		)
	}

	if err == nil {
		err = buffered.Flush()
	}

	switch {
	case err == nil:
	case body.begun:
		a.log.Warn("request failed", "method", r.Method, "path", r.URL.Path, "err", err)
		panic(http.ErrAbortHandler) // the client sees that the archive is not complete
	default:
		a.sendError(w, r, err)
	}
}
