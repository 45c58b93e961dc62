package controlplane

import (
	"cmp"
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
	"github.com/tlspu/keel/backends/jail/controlplane/scheduler"
	"github.com/tlspu/keel/core/pki"
)

// callNode sends a request to a live node. The caller closes the response body.
func (s *server) callNode(r *request, name, pattern, object string) (*http.Response, error) {
	var node clusterapi.Node
	var err error
	if r.peek(func(c *scheduler.Cluster) { node, err = c.Node(name) }); err != nil {
		return nil, err
	}
	if node.Status == clusterapi.Dead {
		return nil, scheduler.Errorf(http.StatusBadGateway, "node %s is Dead: see keel get nodes", name)
	}
	config := s.credentials().ClientTLS(clusterapi.RoleNode, name)
	config.VerifyConnection = func(state tls.ConnectionState) error {
		return r.cluster.Authenticate(pki.PeerOf(&state, s.env.Now()))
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
		return nil, scheduler.Errorf(http.StatusBadGateway, "node %s is unreachable: %v", name, err)
	}
	if res.StatusCode != http.StatusOK {
		status := res.StatusCode
		if status < http.StatusBadRequest || status == http.StatusServiceUnavailable { // clients would see a success or a standby
			status = http.StatusBadGateway
		}
		return nil, scheduler.Errorf(status, "node %s: %v", name, clusterclient.ReadError(res))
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
	control, buf := http.NewResponseController(r.w), make([]byte, 32<<10)
	_ = control.SetWriteDeadline(time.Time{})
	for control.Flush() == nil {
		n, err := res.Body.Read(buf)
		if _, _ = r.w.Write(buf[:n]); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			panic(http.ErrAbortHandler) // the client must see that the response is incomplete
		}
	}
	return nil
}

func (s *server) logs(r *request) (_ any, err error) {
	if r.node == "" {
		var status jailapi.JailStatus
		r.peek(func(c *scheduler.Cluster) { status, err = c.Jail(r.name) })
		if r.node = status.Node; r.node == "" {
			return nil, cmp.Or(err, scheduler.Errorf(http.StatusConflict, "jail %s is pending: %s", r.name, status.Message))
		}
	}
	return nil, s.forward(r, jailapi.GetLogs)
}

func (s *server) deleteVolume(r *request) (any, error) {
	if err := r.do(func(c *scheduler.Cluster) error {
		c.Fence()
		v, err := c.Volume(r.name)
		if r.node = cmp.Or(r.node, v.Node); r.node == "" {
			return err
		}
		return c.CheckVolumeUnused(r.name, r.node)
	}); err != nil {
		return nil, err
	}
	res, err := s.callNode(r, r.node, jailapi.DeleteVolume, r.name)
	if rejected := new(scheduler.Error); err == nil {
		_ = res.Body.Close()
	} else if !errors.As(err, &rejected) || rejected.Status != http.StatusNotFound {
		return nil, err
	}
	return struct{}{}, r.do(func(c *scheduler.Cluster) error {
		if c.ForgetVolume(r.name, r.node) {
			return nil // even if an interrupted request has deleted the data already
		}
		return err
	})
}

// resolve has one node pin an image's digest for the whole cluster. node may be empty.
func (s *server) resolve(r *request, ref, node string) (image clusterapi.Image, err error) {
	if apijail.IsBaseImage(ref) {
		return clusterapi.Image{Ref: ref, Local: ref}, nil
	}
	nodes := []string{node}
	if node == "" {
		r.peek(func(c *scheduler.Cluster) { nodes = c.Resolvers() })
	}
	err = scheduler.Errorf(http.StatusBadGateway, "no node is alive to resolve image %s: see keel get nodes", ref)
	for _, name := range nodes {
		var res *http.Response
		if res, err = s.callNode(r, name, clusterapi.ResolveImage, ref); err == nil {
			err = errors.Join(json.NewDecoder(io.LimitReader(res.Body, 4<<10)).Decode(&image), res.Body.Close())
			if unpinned, _, _ := strings.Cut(image.Ref, "@"); err == nil && image.Ref != ref && unpinned != ref {
				err = fmt.Errorf("node %s resolved %s to another image, %q", name, ref, image.Ref)
			}
			break
		}
	}
	return image, err
}
