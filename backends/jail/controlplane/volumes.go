package controlplane

import (
	"io"
	"net/http"
	"net/url"
	"strconv"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
)

// forwardToVolume returns a handler that forwards a request to the node that has the volume.
func (f forwarder) forwardToVolume(pattern string) handler {
	return func(r *request) (any, error) {
		var err error
		r.peek(func(c *cluster.Cluster) { r.node, err = c.Volumes().Locate(r.name, r.node) })

		if err != nil {
			return nil, err
		}

		return nil, f.forward(r, pattern)
	}
}

// importVolume streams an uploaded archive to a node, without storing it on the control plane.
func (f forwarder) importVolume(r *request) (any, error) {
	var err error
	r.peek(func(c *cluster.Cluster) { r.node, err = c.Volumes().LocateImport(r.name, r.node) })

	var res *http.Response
	if err == nil {
		res, err = f.streamToNode(r, r.node, jailapi.ImportVolume, r.name, io.NopCloser(r.Body))
	}

	if err != nil {
		// Read the rest of the upload. Otherwise a client that is still sending would see a broken pipe instead of the
		// error.
		_, _ = io.CopyN(io.Discard, r.Body, 4<<30)

		return nil, err
	}

	relayResponse(r, res)

	return nil, nil
}

// promoteVolume serves an operator's request to make one node's copy of a volume the authoritative
// one, which jails use. It first has that node mark its copy as the newest, and then updates the
// cluster's state.
func (f forwarder) promoteVolume(r *request) (any, error) {
	if r.URL.Query().Get("empty") == "true" {
		return query(r, func(c *cluster.Cluster) (any, error) { return c.Volumes().PromoteEmpty(r.name) })
	}

	var epoch uint64

	err := r.do(func(c *cluster.Cluster) (err error) {
		c.Journal().Fence()
		r.node, epoch, err = c.Volumes().CheckPromotion(r.name, r.node)

		return err
	})
	if err != nil {
		return nil, err
	}

	lowest := url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}

	chosen, err := askAboutVolume[jailapi.VolumeIdentity](f, r, r.node, jailapi.PromoteVolume, cluster.BackupSource{Volume: r.name}, lowest)
	if err != nil {
		return nil, err
	}

	return chosen, r.do(func(c *cluster.Cluster) error { return c.Volumes().Promote(r.name, r.node, chosen) })
}
