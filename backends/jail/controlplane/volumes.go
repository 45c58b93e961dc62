package controlplane

import (
	"io"
	"net/http"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
)

// forwardToVolume returns an endpoint that the node of a volume answers.
func (s *server) forwardToVolume(pattern string) endpoint {
	return func(r *request) (any, error) {
		_ = http.NewResponseController(r.w).SetWriteDeadline(time.Time{}) // an error may take long too

		var err error
		r.peek(func(c *cluster.Cluster) { r.node, err = c.Volumes().Locate(r.name, r.node) })

		if err != nil {
			return nil, err
		}

		return nil, s.forward(r, pattern)
	}
}

// importVolume passes an archive on to a node, without storing it.
func (s *server) importVolume(r *request) (any, error) {
	control := http.NewResponseController(r.w)
	_ = control.SetReadDeadline(time.Time{}) // the node ends an upload that stalls
	_ = control.SetWriteDeadline(time.Time{})

	var err error
	r.peek(func(c *cluster.Cluster) { r.node, err = c.Volumes().LocateImport(r.name, r.node) })

	var res *http.Response
	if err == nil {
		res, err = s.streamToNode(r, r.node, jailapi.ImportVolume, r.name, io.NopCloser(r.Body))
	}

	if err != nil {
		// A client that is still sending would see a broken pipe instead of the response.
		_, _ = io.CopyN(io.Discard, r.Body, 4<<30)

		return nil, err
	}

	relayResponse(r, res)

	return nil, nil
}
