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

// A forwarder handles the API requests that the control plane can only answer by calling a node.
type forwarder struct {
	credentials func() pki.Credentials // returns the control plane's own certificate
	now         func() time.Time
	log         *slog.Logger
}

func (s *server) forwarder() forwarder {
	return forwarder{credentials: s.credentials, now: s.env.Now, log: s.env.Log}
}

// callNode sends a request without a body to the named node. The pattern selects the endpoint, and the object argument
// is the name in the endpoint's path. The query is copied from the client's request. The call fails if the node is dead
// or answers with an error. The caller closes the response body.
func (f forwarder) callNode(r *request, name, pattern, object string) (*http.Response, error) {
	return f.sendToNode(r, name, pattern, object, nil)
}

// sendToNode is like callNode, but also sends body, which may be nil.
func (f forwarder) sendToNode(r *request, name, pattern, object string, body []byte) (*http.Response, error) {
	return f.streamToNode(r, name, pattern, object, bytes.NewReader(body))
}

// streamToNode is like sendToNode, but streams the body, which may have any size.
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

	// Some endpoints have no timeout. For those, TCP keep-alives detect a node that has disappeared.
	timeout := endpoint.HeaderTimeout(jailapi.ResponseTimeout)

	res, err := clusterclient.NewTransport(config, timeout).RoundTrip(req)
	if err != nil {
		return nil, jailapi.UpstreamFailed.Errorf("node %s is unreachable: %v", name, err)
	}

	if !slices.Contains(expected, res.StatusCode) {
		return nil, nodeError(name, clusterclient.ReadError(res))
	}

	return res, nil
}

// nodeError converts the unexpected response of a node into the error that the client receives.
func nodeError(node string, response error) error {
	reason := jailapi.ReasonOf(response)

	// Do not pass these statuses on. A client would take a status below 400 for a success, and Unavailable for the
	// answer of a standby control plane.
	if reason < http.StatusBadRequest || reason == jailapi.Unavailable {
		reason = jailapi.UpstreamFailed
	}

	return reason.Errorf("node %s: %v", node, response)
}

// forward sends the request to r.node, and streams the node's response to the client.
func (f forwarder) forward(r *request, pattern string) error {
	res, err := f.callNode(r, r.node, pattern, r.name)
	if err != nil {
		return err
	}

	relayResponse(r, res)

	return nil
}

// relayResponse copies the body of a node's response to the client, and closes that body. It flushes after each read,
// so that a stream arrives without delay.
func relayResponse(r *request, res *http.Response) {
	defer res.Body.Close() //nolint:errcheck // read-only

	r.w.Header().Set("Content-Type", res.Header.Get("Content-Type"))
	control := http.NewResponseController(r.w)

	buffer := make([]byte, 32<<10)
	for control.Flush() == nil {
		n, err := res.Body.Read(buffer)

		// A stream can stay open for days, and must end when its reader is revoked.
		if r.cluster.Identities().Authenticate(r.peer) != nil {
			panic(http.ErrAbortHandler)
		}

		_, _ = r.w.Write(buffer[:n]) // if this fails, the next Flush fails too

		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			panic(http.ErrAbortHandler) // the client must see that the response is incomplete
		}
	}
}

// locateJail sets r.node to the node of the requested jail, unless the request already names a node.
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

// byRoute returns a handler that forwards an endpoint to the node of the jail or volume in its path. It returns nil for
// all other endpoints.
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

// forwardToNode returns a handler that forwards a request to the node named in its path.
func (f forwarder) forwardToNode(pattern string) handler {
	return func(r *request) (any, error) { return nil, f.forward(r, pattern) }
}

// forwardToJail returns a handler that forwards a request to the node that runs the jail.
func (f forwarder) forwardToJail(pattern string) handler {
	return func(r *request) (any, error) {
		if err := r.locateJail(); err != nil {
			return nil, err
		}

		return nil, f.forward(r, pattern)
	}
}

// exec starts a command in a jail, and relays the data between the operator's connection and the node's until either
// side closes.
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
	defer res.Body.Close() //nolint:errcheck // closing the connection ends the command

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
	f.log.Info("exec", "user", r.peer.Name, "jail", r.name, "node", r.node) // omit the arguments, which may be secret

	const switching = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + jailapi.Protocol +
		"\r\n\r\n"

	session, end := context.WithCancel(r.ctx)
	defer end()

	relay := func(to io.Writer, from io.Reader) {
		_, _ = io.Copy(to, from) // after an error, the other side sees the connection close
		end()
	}

	go relay(node, buffered)
	go relay(operator, io.MultiReader(strings.NewReader(switching), node))

	// Check every second, so that the session ends when the operator's certificate is revoked or replaced.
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
		_ = res.Body.Close() // only the status matters
	} else if jailapi.ReasonOf(nodeErr) != jailapi.NotFound {
		return nil, nodeErr
	}

	if err := awaitUnlisted(r); err != nil {
		return nil, err
	}

	return query(r, func(c *cluster.Cluster) (any, error) {
		if c.Volumes().Forget(r.name, r.node) {
			return struct{}{}, nil // succeed even if an interrupted request has already deleted the data
		}

		return struct{}{}, nodeErr
	})
}

// awaitUnlisted waits until a node's heartbeats no longer list the volume that the request r has
// deleted.
func awaitUnlisted(r *request) error {
	// Without the wait, a new volume with the same name would be recorded as existing, and would
	// then seem to have lost its data.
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

// inspect asks one node to resolve the image of a spec to a digest, which the whole cluster then uses. If no node is
// named, it tries suitable nodes in turn. The planned Secrets are not stored yet, but may hold the registry login.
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
		lastErr = jailapi.UpstreamFailed.Errorf("no node may receive the registry login to resolve image %s: "+
			"a node must be alive and uncordoned, and match the nodeSelector", ref)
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

// awaitImport waits briefly until a node's report lists an image that was imported on the node. A deployment often
// follows the import immediately, before a heartbeat has told the scheduler about the image.
func awaitImport(r *request, node, image string) {
	poll := wait.Poll{Interval: 100 * time.Millisecond, Timeout: 15 * time.Second}

	// Ignore a timeout. The scheduler will then explain why no node fits.
	_ = poll.Until(r.Context(), func() (isListed bool, _ error) {
		r.peek(func(c *cluster.Cluster) { isListed = c.Nodes().ListsImage(node, image) })

		return isListed, nil
	})
}

// readImage decodes a node's answer to ResolveImage. The node may add a digest to the requested reference, but
// readImage rejects an answer that names another image.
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
