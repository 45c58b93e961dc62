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

// moveHandlers serve the target of a move.
type moveHandlers struct {
	log    *slog.Logger
	member *member.Member
	now    func() time.Time
}

// sendVolume serves jailapi.SendVolume.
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
		h.log.Warn("cannot send a volume", "volume", volume, "node", peer.Name, "err", err) // the stream says so too
	default:
		return err
	}

	return nil
}
