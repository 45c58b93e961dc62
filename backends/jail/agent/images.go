package agent

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/manager"
)

// imageHandlers serves the endpoints for the host's images.
type imageHandlers struct {
	manager *manager.Manager
	images  *image.Store
	drv     driver.Driver
}

func (h imageHandlers) list(ctx context.Context, _ request) (int, any, error) {
	list, err := h.manager.Images(ctx)
	return http.StatusOK, list, err
}

func (h imageHandlers) remove(ctx context.Context, r request) (int, any, error) {
	return http.StatusOK, struct{}{}, unlessBusy(ctx, h.manager.DeleteImage(ctx, r.name))
}

func (h imageHandlers) prune(ctx context.Context, _ request) (int, any, error) {
	pruned, err := h.manager.PruneImages(ctx)
	return http.StatusOK, pruned, unlessBusy(ctx, err)
}

// imageName returns the image reference in the request's path, or an error if the reference is invalid.
func imageName(r *http.Request) (ref string, err error) {
	ref = r.PathValue("name")
	if err := apijail.CheckImage(ref); err != nil {
		return "", jailapi.Invalid.Errorf("image %s %v", document.Quote(ref), err)
	}

	return ref, nil
}

func (h imageHandlers) pull(w http.ResponseWriter, r *http.Request) error {
	ref, err := imageName(r)
	if apijail.IsBaseImage(ref) {
		err = jailapi.Invalid.Errorf("images whose names begin with base/ are local and cannot be pulled: " +
			"use keel image import")
	}

	source := ref
	if digest := r.URL.Query().Get("digest"); digest != "" && !strings.Contains(ref, "@") {
		source += "@" + digest
	}

	var img *image.Image

	switch {
	case err != nil:
	case r.URL.Query().Get(jailapi.Replace) == "true":
		img, err = h.images.ResolveInRegistry(r.Context(), source)
	default:
		img, err = h.images.Resolve(r.Context(), source, true)
	}

	if err != nil {
		return err
	}

	w.Header().Set("Content-Type", jailapi.JSON)
	out := json.NewEncoder(&stream{w, http.NewResponseController(w)})

	// Write errors can be ignored, because a disconnect cancels the request's context.
	report := func(p jailapi.Progress) { _ = out.Encode(p) }
	if err := h.images.Pull(r.Context(), ref, img, report); err != nil {
		report(jailapi.Progress{Digest: img.Digest, Error: err.Error()})
	}

	return nil
}

// receive serves [jailapi.ReceiveImage], until the client disconnects or ctx is done.
func (h imageHandlers) receive(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	ref, err := imageName(r)
	if err != nil {
		return err
	}

	if apijail.IsBaseImage(ref) || strings.Contains(ref, "@") {
		return jailapi.Invalid.Errorf("a build cannot be named %s: use a name with a tag, such as localhost/app:1", ref)
	}

	session, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()

	return h.images.Receive(session, ref, func(receiver jailapi.Receiver) error {
		w.Header().Set("Content-Type", jailapi.JSON)

		return json.NewEncoder(&stream{w, http.NewResponseController(w)}).Encode(receiver)
	})
}

func (h imageHandlers) importArchive(w http.ResponseWriter, r *http.Request) error {
	ref, err := imageName(r)
	if err == nil {
		err = h.images.Import(r.Context(), ref, r.Body)
	}

	// Read the rest of the body. Otherwise a client that is still sending would see a broken pipe instead of the
	// response.
	_, _ = io.CopyN(io.Discard, r.Body, 4<<30)

	if err != nil {
		return err
	}

	return send(w, r, http.StatusOK, struct{}{})
}

// resolve serves [jailapi.ResolveImage]. The body may hold registry logins from the cluster's Secrets. They are used
// for this lookup only and are never stored, because this node may never run the workload.
func (h imageHandlers) resolve(ctx context.Context, r request) (int, any, error) {
	var logins apijail.Logins
	if len(r.body) > 0 && json.Unmarshal(r.body, &logins) != nil {
		return 0, nil, jailapi.Invalid.Errorf("the request body is not a list of registry logins")
	}

	img, err := h.images.Resolve(image.WithLogins(ctx, logins), r.name, true)
	if err != nil {
		return 0, nil, err
	}

	resolved := clusterapi.Image{Ref: r.name, Platform: platform(h.drv)}
	if img.Repository == "" {
		resolved.Local = img.Digest
	}
	if !strings.Contains(r.name, "@") {
		resolved.Ref += "@" + img.Digest
	}

	return http.StatusOK, clusterapi.ResolvedImage{Image: resolved, Volumes: img.Volumes}, nil
}
