package controlplane

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/wait"
)

// A forwarder answers the requests that need a node.
type forwarder struct {
	credentials func() pki.Credentials // of the control plane
	now         func() time.Time
	log         *slog.Logger
}

func (s *server) forwarder() forwarder {
	return forwarder{credentials: s.credentials, now: s.env.Now, log: s.env.Log}
}

// callNode sends a request to a live node. The caller closes the response body.
func (f forwarder) callNode(r *request, name, pattern, object string) (*http.Response, error) {
	return f.sendToNode(r, name, pattern, object, nil)
}

// sendToNode is callNode for a request that may have a body.
func (f forwarder) sendToNode(r *request, name, pattern, object string, body []byte) (*http.Response, error) {
	return f.streamToNode(r, name, pattern, object, bytes.NewReader(body))
}

// streamToNode is sendToNode for a body of any size.
func (f forwarder) streamToNode(r *request, name, pattern, object string, body io.Reader) (*http.Response, error) {
	var node clusterapi.Node
	var err error
	r.peek(func(c *cluster.Cluster) { node, err = c.Nodes().Get(name) })

	if err != nil {
		return nil, err
	}

	if node.Status == clusterapi.Dead {
		return nil, jailapi.UpstreamFailed.Errorf(
			"node %s is Dead: %s",
			name,
			cmp.Or(node.Message, "see keel get nodes"),
		)
	}

	config := f.credentials().ClientTLS(clusterapi.RoleNode, name)
	config.VerifyConnection = func(state tls.ConnectionState) error {
		return r.cluster.Identities().Authenticate(pki.PeerOf(&state, f.now()))
	}

	method, path := jailapi.Expand(pattern, object)
	url := "https://" + node.Address + path + "?" + r.URL.RawQuery

	req, err := http.NewRequestWithContext(r.Context(), method, url, body)
	if err != nil {
		return nil, err
	}

	req.Header.Set("Accept", jailapi.JSON)

	endpoint := jailapi.Lookup(pattern)
	req.Close = endpoint.Response != jailapi.Upgraded

	expected := []int{http.StatusOK}
	switch {
	case pattern == jailapi.RestartJail, pattern == jailapi.StopJail, pattern == jailapi.StartJail:
		expected = append(expected, http.StatusAccepted)
	case endpoint.Response == jailapi.Upgraded:
		expected = []int{http.StatusSwitchingProtocols}
		req.Header.Set("Connection", "Upgrade")
		req.Header.Set("Upgrade", r.Header.Get("Upgrade"))
	}

	timeout := endpoint.HeaderTimeout(jailapi.ResponseTimeout) // without one, TCP keep-alives notice a lost node

	res, err := clusterclient.NewTransport(config, timeout).RoundTrip(req)
	if err != nil {
		return nil, jailapi.UpstreamFailed.Errorf("node %s is unreachable: %v", name, err)
	}

	if !slices.Contains(expected, res.StatusCode) {
		return nil, nodeError(name, clusterclient.ReadError(res))
	}

	return res, nil
}

// nodeError returns what a client is told about an unexpected response of a node.
func nodeError(node string, response error) error {
	reason := jailapi.ReasonOf(response)

	// Clients would take these for a success, or for a standby.
	if reason < http.StatusBadRequest || reason == jailapi.Unavailable {
		reason = jailapi.UpstreamFailed
	}

	return reason.Errorf("node %s: %v", node, response)
}

// forward streams a node's response.
func (f forwarder) forward(r *request, pattern string) error {
	res, err := f.callNode(r, r.node, pattern, r.name)
	if err != nil {
		return err
	}

	relayResponse(r, res)

	return nil
}

// relayResponse copies a node's response to the client, and closes it.
func relayResponse(r *request, res *http.Response) {
	defer res.Body.Close() //nolint:errcheck // read-only

	r.w.Header().Set("Content-Type", res.Header.Get("Content-Type"))
	control := http.NewResponseController(r.w)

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
}

// locateJail sets the node of a request that names none.
func (r *request) locateJail() (err error) {
	if r.node != "" {
		return nil
	}

	var status jailapi.JailStatus
	r.peek(func(c *cluster.Cluster) { status, err = c.Jails().Get(r.name) })

	if err == nil && status.Node == "" {
		err = jailapi.Conflict.Errorf("jail %s is pending: %s", r.name, status.Message)
	}

	r.node = status.Node

	return err
}

// byRoute returns nil unless the object of a request determines its node.
func (f forwarder) byRoute(e jailapi.Endpoint) handler {
	switch e.Route {
	case jailapi.ToJail:
		return f.forwardToJail(e.Pattern)
	case jailapi.ToVolume:
		return f.forwardToVolume(e.Pattern)
	default:
		return nil
	}
}

// forwardToNode returns a handler that asks the node in the path.
func (f forwarder) forwardToNode(pattern string) handler {
	return func(r *request) (any, error) { return nil, f.forward(r, pattern) }
}

// forwardToJail returns a handler that asks the node of a jail.
func (f forwarder) forwardToJail(pattern string) handler {
	return func(r *request) (any, error) {
		if err := r.locateJail(); err != nil {
			return nil, err
		}

		return nil, f.forward(r, pattern)
	}
}

// exec connects an operator with a command on a node.
func (f forwarder) exec(r *request) (any, error) {
	if err := r.locateJail(); err != nil {
		return nil, err
	}

	command, err := io.ReadAll(http.MaxBytesReader(r.w, r.Body, maxDocument))
	if err != nil {
		return nil, jailapi.Invalid.Errorf("read the request: %v", err)
	}

	res, err := f.sendToNode(r, r.node, jailapi.ExecJail, r.name, command)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close() //nolint:errcheck // it ends the command

	node, upgraded := res.Body.(io.ReadWriter)
	if !upgraded {
		return nil, jailapi.UpstreamFailed.Errorf("node %s did not switch protocols", r.node)
	}

	operator, buffered, err := http.NewResponseController(r.w).Hijack()
	if err != nil {
		return nil, err
	}
	defer operator.Close() //nolint:errcheck // everything was sent

	r.status = http.StatusSwitchingProtocols
	f.log.Info("exec", "user", r.peer.Name, "jail", r.name, "node", r.node) // arguments may be secret

	const switching = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + jailapi.Protocol +
		"\r\n\r\n"

	session, end := context.WithCancel(r.ctx)
	defer end()

	relay := func(to io.Writer, from io.Reader) {
		_, _ = io.Copy(to, from) // the other side sees that the connection ends
		end()
	}

	go relay(node, buffered)
	go relay(operator, io.MultiReader(strings.NewReader(switching), node))

	// The session must not outlast the operator's certificate.
	for r.cluster.Identities().Authenticate(r.peer) == nil {
		if wait.Sleep(session, time.Second) != nil {
			break
		}
	}

	return nil, nil
}

func (f forwarder) deleteVolume(r *request) (any, error) {
	var discarded bool

	err := r.do(func(c *cluster.Cluster) error {
		c.Journal().Fence()

		if r.node == "" {
			volume, err := c.Volumes().Get(r.name)
			if err != nil {
				return err
			}

			r.node, err = c.Volumes().Locate(volume.Name, "")
			if err != nil {
				return err
			}
		}

		inUse := c.Volumes().CheckUnused(r.name, r.node)

		discarded = inUse != nil && c.Volumes().Lost(r.name, r.node)
		if discarded {
			_, err := c.Volumes().PromoteEmpty(r.name)
			return err
		}

		return inUse
	})
	if err != nil || discarded {
		return struct{}{}, err
	}

	res, nodeErr := f.callNode(r, r.node, jailapi.DeleteVolume, r.name)
	if nodeErr == nil {
		_ = res.Body.Close() // the status says it all
	} else if jailapi.ReasonOf(nodeErr) != jailapi.NotFound {
		return nil, nodeErr
	}

	if err := awaitUnlisted(r); err != nil {
		return nil, err
	}

	return query(r, func(c *cluster.Cluster) (any, error) {
		if c.Volumes().Forget(r.name, r.node) {
			return struct{}{}, nil // even if an interrupted request has deleted the data already
		}

		return struct{}{}, nodeErr
	})
}

// awaitUnlisted waits until a node no longer reports a volume that it has deleted. A new volume of that name would
// otherwise seem to have lost its data.
func awaitUnlisted(r *request) error {
	poll := wait.Poll{Interval: 50 * time.Millisecond, Timeout: jailapi.ResponseTimeout / 2}

	err := poll.Until(r.Context(), func() (isGone bool, _ error) {
		r.peek(func(c *cluster.Cluster) { isGone = !c.Volumes().IsListed(r.name, r.node) })

		return isGone, nil
	})
	if err != nil {
		return jailapi.UpstreamFailed.Errorf("node %s has not confirmed the deletion of volume %s: try again", r.node, r.name)
	}

	return nil
}

// inspect has one node find the digest of a spec's image for the whole cluster. node may be empty. planned are
// Secrets that are not stored yet.
func (f forwarder) inspect(
	r *request, spec *apijail.Spec, node string, planned ...*apijail.Secret,
) (clusterapi.ResolvedImage, error) {
	ref := spec.Image
	if apijail.IsBaseImage(ref) {
		return clusterapi.ResolvedImage{Image: clusterapi.Image{Ref: ref, Local: ref}}, nil
	}

	var candidates []string
	var logins apijail.Logins
	var err error

	r.peek(func(c *cluster.Cluster) {
		candidates = c.Nodes().Resolvers(r.name, spec, node)
		logins, err = c.Secrets().Logins(spec, planned...)
	})

	if err != nil {
		return clusterapi.ResolvedImage{}, err
	}

	var body []byte

	lastErr := jailapi.UpstreamFailed.Errorf("no node is alive to resolve image %s: see keel get nodes", ref)
	if len(logins) > 0 {
		body = []byte(compact(logins))
		lastErr = jailapi.UpstreamFailed.Errorf("no node may get the login to resolve image %s: "+
			"one must be alive and uncordoned, and match the nodeSelector", ref)
	}

	for _, name := range candidates {
		res, err := f.sendToNode(r, name, jailapi.ResolveImage, ref, body)
		if err != nil {
			lastErr = err
			continue
		}

		image, err := readImage(res, name, ref)
		if image.Local != "" {
			awaitImport(r, name, image.Local)
		}

		return image, err
	}

	return clusterapi.ResolvedImage{}, lastErr
}

// awaitImport waits until a node reports an image that it has. A deployment often follows its import at once.
func awaitImport(r *request, node, image string) {
	poll := wait.Poll{Interval: 100 * time.Millisecond, Timeout: 15 * time.Second}

	_ = poll.Until(r.Context(), func() (isListed bool, _ error) { // otherwise the scheduler says why nothing fits
		r.peek(func(c *cluster.Cluster) { isListed = c.Nodes().ListsImage(node, image) })

		return isListed, nil
	})
}

// readImage lets a node choose the digest, but not the repository.
func readImage(res *http.Response, node, ref string) (clusterapi.ResolvedImage, error) {
	defer res.Body.Close() //nolint:errcheck // read-only

	var image clusterapi.ResolvedImage
	if err := json.NewDecoder(io.LimitReader(res.Body, 4<<10)).Decode(&image); err != nil {
		return image, err
	}

	unpinned, _, _ := strings.Cut(image.Ref, "@")
	if image.Ref != ref && unpinned != ref {
		return image, fmt.Errorf("node %s resolved %s to another image, %q", node, ref, image.Ref)
	}

	return image, nil
}

func compact(value any) string {
	data, _ := json.Marshal(value) // documents consist of plain data

	return string(data)
}
