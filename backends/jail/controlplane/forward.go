package controlplane

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/clusterclient"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/controlplane/reject"
	"github.com/tlspu/keel/core/pki"
)

// callNode sends a request to a live node. The caller closes the response body.
func (s *server) callNode(r *request, name, pattern, object string) (*http.Response, error) {
	var node clusterapi.Node
	var err error
	r.peek(func(c *cluster.Cluster) { node, err = c.Nodes().Get(name) })

	if err != nil {
		return nil, err
	}

	if node.Status == clusterapi.Dead {
		return nil, reject.NodeUnreachable.Errorf("node %s is Dead: see keel get nodes", name)
	}

	config := s.credentials().ClientTLS(clusterapi.RoleNode, name)
	config.VerifyConnection = func(state tls.ConnectionState) error {
		return r.cluster.Identities().Authenticate(pki.PeerOf(&state, s.env.Now()))
	}

	method, path := jailapi.Endpoint(pattern, object)
	req, err := http.NewRequestWithContext(r.Context(), method, "https://"+node.Address+path+"?"+r.URL.RawQuery, nil)
	if err != nil {
		return nil, err
	}

	req.Close = true
	req.Header.Set("Accept", jailapi.JSON)

	res, err := clusterclient.NewTransport(config, jailapi.ResponseTimeout).RoundTrip(req)
	if err != nil {
		return nil, reject.NodeUnreachable.Errorf("node %s is unreachable: %v", name, err)
	}

	if res.StatusCode != http.StatusOK {
		return nil, &nodeError{node: name, status: res.StatusCode, cause: clusterclient.ReadError(res)}
	}

	return res, nil
}

// forward streams a node's response.
func (s *server) forward(r *request, pattern string) error {
	res, err := s.callNode(r, r.node, pattern, r.name)
	if err != nil {
		return err
	}
	defer res.Body.Close() //nolint:errcheck // read-only

	r.w.Header().Set("Content-Type", res.Header.Get("Content-Type"))
	control := http.NewResponseController(r.w)
	_ = control.SetWriteDeadline(time.Time{}) // logs may be followed for days

	buffer := make([]byte, 32<<10)
	for control.Flush() == nil {
		n, err := res.Body.Read(buffer)
		_, _ = r.w.Write(buffer[:n]) // the next Flush fails too

		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			panic(http.ErrAbortHandler) // the client must see that the response is incomplete
		}
	}

	return nil
}

func (s *server) logs(r *request) (_ any, err error) {
	if r.node == "" {
		var status jailapi.JailStatus
		r.peek(func(c *cluster.Cluster) { status, err = c.Jails().Get(r.name) })

		if err != nil {
			return nil, err
		}

		if status.Node == "" {
			return nil, reject.Conflict.Errorf("jail %s is pending: %s", r.name, status.Message)
		}

		r.node = status.Node
	}

	return nil, s.forward(r, jailapi.GetLogs)
}

func (s *server) deleteVolume(r *request) (any, error) {
	err := r.do(func(c *cluster.Cluster) error {
		c.Journal().Fence()

		if r.node == "" {
			volume, err := c.Volumes().Get(r.name)
			if err != nil {
				return err
			}

			r.node = volume.Node
		}

		return c.Volumes().CheckUnused(r.name, r.node)
	})
	if err != nil {
		return nil, err
	}

	res, nodeErr := s.callNode(r, r.node, jailapi.DeleteVolume, r.name)
	if nodeErr == nil {
		_ = res.Body.Close() // the status says it all
	} else if statusOf(nodeErr) != http.StatusNotFound {
		return nil, nodeErr
	}

	return query(r, func(c *cluster.Cluster) (any, error) {
		if c.Volumes().Forget(r.name, r.node) {
			return struct{}{}, nil // even if an interrupted request has deleted the data already
		}

		return struct{}{}, nodeErr
	})
}

// resolve has one node pin an image's digest for the whole cluster. node may be empty.
func (s *server) resolve(r *request, ref, node string) (clusterapi.Image, error) {
	if apijail.IsBaseImage(ref) {
		return clusterapi.Image{Ref: ref, Local: ref}, nil
	}

	candidates := []string{node}
	if node == "" {
		r.peek(func(c *cluster.Cluster) { candidates = c.Nodes().Resolvers() })
	}

	lastErr := reject.NodeUnreachable.Errorf("no node is alive to resolve image %s: see keel get nodes", ref)
	for _, name := range candidates {
		res, err := s.callNode(r, name, clusterapi.ResolveImage, ref)
		if err == nil {
			return readImage(res, name, ref)
		}

		lastErr = err
	}

	return clusterapi.Image{}, lastErr
}

// readImage lets a node choose the digest, but not the repository.
func readImage(res *http.Response, node, ref string) (clusterapi.Image, error) {
	defer res.Body.Close() //nolint:errcheck // read-only

	var image clusterapi.Image
	if err := json.NewDecoder(io.LimitReader(res.Body, 4<<10)).Decode(&image); err != nil {
		return image, err
	}

	unpinned, _, _ := strings.Cut(image.Ref, "@")
	if image.Ref != ref && unpinned != ref {
		return image, fmt.Errorf("node %s resolved %s to another image, %q", node, ref, image.Ref)
	}

	return image, nil
}
