package agent

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/agent/member"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/pki"
)

// moveHandlers runs on the source node of a volume move, and serves the requests of the target node.
type moveHandlers struct {
	log    *slog.Logger
	member *member.Member
	now    func() time.Time
}

// sendVolume streams a volume to the target node of a move. See [jailapi.SendVolume].
func (h moveHandlers) sendVolume(w http.ResponseWriter, r *http.Request) error {
	peer := pki.PeerOf(r.TLS, h.now())
	volume := r.PathValue("name")

	stream, err := h.member.OpenStream(peer, r.URL.Query().Get("move"), volume)
	if err != nil {
		return jailapi.Forbidden.Errorf("%v", err)
	}

	daemon.MarkAuthenticated(r)

	body := &download{w: w, flushes: true}
	interrupt := func() { _ = http.NewResponseController(w).SetWriteDeadline(time.Unix(1, 0)) }

	err = stream.Send(r.Context(), body, interrupt)

	switch {
	case err == nil:
		h.log.Info("volume sent", "volume", volume, "node", peer.Name)
	case body.begun:
		// The response has begun, so the error cannot be returned. The target learns of it from the stream.
		h.log.Warn("cannot send a volume", "volume", volume, "node", peer.Name, "err", err)
	default:
		return err
	}

	return nil
}
