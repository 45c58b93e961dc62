package agent

import (
	"net/http"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/pki"
)

// sendVolume serves clusterapi.SendVolume.
func (a *api) sendVolume(w http.ResponseWriter, r *http.Request) {
	if err := liftDeadlines(w); err != nil {
		a.sendError(w, r, err)
		return
	}

	peer := pki.PeerOf(r.TLS, a.now())
	volume := r.PathValue("name")

	stream, err := a.member.OpenStream(peer, r.URL.Query().Get("move"), volume)
	if err != nil {
		a.sendError(w, r, jailapi.Forbidden.Errorf("%v", err))
		return
	}

	daemon.MarkAuthenticated(r)

	body := &download{w: w, flushes: true}
	interrupt := func() { _ = http.NewResponseController(w).SetWriteDeadline(time.Unix(1, 0)) }

	err = stream.Send(r.Context(), body, interrupt)

	switch {
	case err == nil:
		a.log.Info("volume sent", "volume", volume, "node", peer.Name)
	case body.begun:
		a.log.Warn("cannot send a volume", "volume", volume, "node", peer.Name, "err", err) // the stream says so too
	default:
		a.sendError(w, r, err)
	}
}
