package agent

import (
	"context"
	"encoding/json"
	"io"
	"net/http"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/image"
)

func (a *api) listImages(ctx context.Context, _ request) (int, any, error) {
	list, err := a.manager.Images(ctx)
	return http.StatusOK, list, err
}

func (a *api) removeImage(ctx context.Context, r request) (int, any, error) {
	return http.StatusOK, struct{}{}, unlessBusy(ctx, a.manager.DeleteImage(ctx, r.name))
}

func (a *api) pruneImages(ctx context.Context, _ request) (int, any, error) {
	pruned, err := a.manager.PruneImages(ctx)
	return http.StatusOK, pruned, unlessBusy(ctx, err)
}

// beginTransfer validates the image's name, and lifts the server's deadlines.
func beginTransfer(w http.ResponseWriter, r *http.Request) (ref string, err error) {
	ref = r.PathValue("name")
	if err := apijail.CheckImage(ref); err != nil {
		return "", jailapi.Invalid.Errorf("image %s %v", document.Quote(ref), err)
	}

	return ref, liftDeadlines(w)
}

func (a *api) pullImage(w http.ResponseWriter, r *http.Request) {
	ref, err := beginTransfer(w, r)
	if apijail.IsBaseImage(ref) {
		err = jailapi.Invalid.Errorf("names below base/ are local: use keel image import")
	}

	var img *image.Image
	if err == nil {
		img, err = a.images.Resolve(r.Context(), ref, true)
	}

	if err != nil {
		a.sendError(w, r, err)
		return
	}

	w.Header().Set("Content-Type", jailapi.JSON)
	out := json.NewEncoder(&stream{w, http.NewResponseController(w)})

	send := func(p jailapi.Progress) { _ = out.Encode(p) } // a disconnect cancels the request
	if err := a.images.Pull(r.Context(), ref, img, send); err != nil {
		send(jailapi.Progress{Digest: img.Digest, Error: err.Error()})
	}
}

func (a *api) importImage(w http.ResponseWriter, r *http.Request) {
	ref, err := beginTransfer(w, r)
	if err == nil {
		err = a.images.Import(r.Context(), ref, r.Body)
	}

	// A client that is still sending would see a broken pipe instead of the response.
	_, _ = io.CopyN(io.Discard, r.Body, 4<<30)

	if err != nil {
		a.sendError(w, r, err)
		return
	}

	a.send(w, r, http.StatusOK, struct{}{})
}
