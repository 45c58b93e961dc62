// Package client calls the API of a jail agent or a control plane, and waits for the change of a single object to take
// effect. Package deploy builds changes of whole applications from these calls.
package client

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/backends/jail/internal/registryauth"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/report"
)

// A Client calls the API of a jail agent through its socket, or the API of a control plane if Context is set. Its
// tagged fields are filled from flags, and the settings of each command embed it.
type Client struct {
	Socket   string        `flag:"socket" binding:"flag" env:"KEEL_SOCKET" for:"ui|status|apply|diff|get|delete|delete-volume|logs|exec|top|stop|start|restart|image-*|volume-*|compose-*|jail-agent-shutdown" usage:"for jails: socket of the jail agent"`
	Wait     bool          `flag:"wait" for:"apply|delete|start|restart" usage:"for jails: wait until the jail is ready or deleted"`
	Recreate bool          `flag:"recreate" for:"apply" usage:"for jails: allow changing the image, address or volume list; replaces the root file system and keeps the data in volumes; for a Service, resolves the image tag again"`
	Timeout  time.Duration `flag:"timeout" for:"apply|delete|stop|start|restart|volume-move|volume-restore|cluster-drain|jail-agent-shutdown|rollout-status" usage:"for jails: how long to wait; 0 means no limit; during an update, the time restarts with each updated replica"`
	Context  string        `flag:"context-file" binding:"flag" env:"KEEL_CONTEXT" unless:"socket" for:"ui|status|apply|diff|get|delete|delete-volume|logs|exec|top|restart|volume-*|compose-*|cluster-*|rollout-*" usage:"for jails: file with the address and credentials of a jail cluster"`
	Node     string        `flag:"node" binding:"setting" for:"apply|diff|get|delete|delete-volume|logs|exec|top|restart|volume-*" usage:"for jails: one node of the cluster"`

	Goal      Goal
	Query     string // the query string that Call adds to every request, including the "?"
	StopGrace string // see jailapi.Grace
	Login     []byte // see jailapi.LoginHeader
	Release   string // see jailapi.ReleaseHeader

	// FollowsAgent is set if Timeout does not run while the agent is judging a release or rolling it back.
	FollowsAgent bool

	cluster  *connection
	warned   *sync.Map // the warnings that this command has printed, which all copies of the Client share
	pollNode bool      // poll the status on Node itself, instead of the control plane's copy
}

// Default returns a client for the agent of this host.
func Default() Client {
	return Client{Socket: jailapi.Socket, Timeout: 5 * time.Minute, cluster: new(connection), warned: new(sync.Map)}
}

// Server returns c. The settings of every command inherit this method, so a caller can get the Client from any of them.
func (c *Client) Server() *Client { return c }

// WithQuery returns a copy of the client whose calls carry these query parameters.
func (c Client) WithQuery(query url.Values) *Client {
	c.Query = "?" + query.Encode()

	return &c
}

// WithoutNode returns a copy of the client that ignores --node in a cluster. Use it for requests that the control plane
// answers itself, since the flag may be meant for the jails of the same command.
func (c Client) WithoutNode() *Client {
	if c.Context != "" {
		c.Node = ""
	}

	return &c
}

// LogIn attaches the user's registry logins for the objects' images to the requests of this command. The agent does not
// store them. In a cluster, LogIn does nothing.
func (c *Client) LogIn(objects application.Objects) {
	if c.Context == "" {
		c.Login = registryauth.OfUser(objects.Images()...)
	}
}

// SetGrace gives the jails that the client's requests stop this many seconds to exit, instead of their own grace periods.
func (c *Client) SetGrace(seconds int) {
	c.StopGrace = fmt.Sprintf("%ds", seconds)
	c.Query = "?" + jailapi.Grace + "=" + c.StopGrace
}

// OnNode returns a copy of the client that sends its requests to a node, and polls there too. The control plane may
// still report the status from before a request.
func (c Client) OnNode(node string) *Client {
	c.Node = node
	c.pollNode = true

	return &c
}

// Time limits of a request. The agent responds within jailapi.ResponseTimeout.
const (
	DialTimeout    = 5 * time.Second
	requestTimeout = jailapi.ResponseTimeout + 10*time.Second
)

// maxClusterResponse limits the size of a control plane's response, in bytes. It is ten times the size of a list of
// 100,000 jails.
const maxClusterResponse = 1 << 30

// A Response is the status and body of a successful request.
type Response struct {
	Status int
	Body   []byte
	json   bool
}

// Call sends a request to an endpoint and reads the whole response, within requestTimeout. The given name replaces
// {name} in the endpoint's pattern. The body may be nil.
func (c *Client) Call(ctx context.Context, pattern, name string, body any, headers ...string) (Response, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	query := c.Query
	if c.Recreate && query == "" {
		query = "?recreate=true"
	}

	res, err := c.Send(ctx, pattern, name, query, body, headers...)
	if err != nil {
		return Response{}, err
	}
	defer res.Body.Close() //nolint:errcheck // it was read to its end

	var text []byte
	if c.Context != "" {
		text, err = io.ReadAll(http.MaxBytesReader(nil, res.Body, maxClusterResponse))
	} else {
		text, err = localfile.ReadAll(res.Body, res.ContentLength)
	}

	if err != nil {
		return Response{}, c.Unreachable(ctx, err)
	}

	return Response{res.StatusCode, text, c.Context != "" || res.Header.Get("Content-Type") == jailapi.JSON}, nil
}

// Decode decodes the response body. It ignores unknown keys, because the server may be newer than this client.
func (r Response) Decode(into any) error {
	unmarshal := yaml.Unmarshal
	if r.json {
		unmarshal = json.Unmarshal
	}

	if err := unmarshal(r.Body, into); err != nil {
		return fmt.Errorf("decode the jail agent's response: %w: run the same version of keel as the agent", err)
	}

	return nil
}

// Send sends a request to the agent or the control plane. The caller must read and close the response body. A status of
// 300 or more becomes an error with the matching exit code.
//
// The body may be nil, a value to encode, or an io.Reader to upload. The headers alternate between names and values.
func (c *Client) Send(
	ctx context.Context,
	pattern, name, query string,
	body any,
	headers ...string,
) (*http.Response, error) {
	content, upload := body.(io.Reader)
	if body != nil && !upload {
		text, err := jailapi.Marshal(body, jailapi.YAML)
		if err != nil {
			return nil, err
		}

		content = bytes.NewReader(text)
	}

	changesPath := name == "" || name == "." || name == ".." // such a name would lead to another URL
	if strings.Contains(pattern, "{name}") && changesPath {
		return nil, &report.ExitError{
			Code: report.ExitNotFound,
			Err:  fmt.Errorf("no object is named %q: keel get lists the names", name),
		}
	}

	method, path := jailapi.Expand(pattern, name)
	endpoint := jailapi.Lookup(pattern)

	if c.Context != "" && endpoint.Response == jailapi.LongRunning {
		return c.streamToCluster(ctx, method, path+query, content)
	}

	if c.Context != "" || c.Node != "" || !endpoint.Allows(jailapi.Local) {
		return c.sendToCluster(ctx, endpoint, method, path+query, body, headers...)
	}

	req, err := http.NewRequestWithContext(ctx, method, "http://keel"+path+query, content)
	if err != nil {
		return nil, err
	}

	req.Header.Set("Content-Type", jailapi.YAML)

	if len(c.Login) > 0 {
		req.Header.Set(jailapi.LoginHeader, base64.StdEncoding.EncodeToString(c.Login))
	}

	if c.Release != "" && method != http.MethodGet {
		req.Header.Set(jailapi.ReleaseHeader, c.Release)
	}

	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}

	transport := &http.Transport{
		DisableKeepAlives:     true,
		DisableCompression:    true,
		ResponseHeaderTimeout: endpoint.HeaderTimeout(requestTimeout),
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{Timeout: DialTimeout}).DialContext(ctx, "unix", c.Socket)
		},
	}

	if upload {
		req.Header.Set("Content-Type", "application/octet-stream")
	}

	res, err := transport.RoundTrip(req)
	if err != nil {
		return nil, c.Unreachable(ctx, err)
	}

	if res.StatusCode >= http.StatusMultipleChoices {
		defer res.Body.Close() //nolint:errcheck // nothing was written
		return nil, responseError(res)
	}

	return res, nil
}

// Fetch sends a request with [Client.Call], and decodes the response as a T.
func Fetch[T any](ctx context.Context, s *Client, pattern, name string, body any) (result T, err error) {
	got, err := s.Call(ctx, pattern, name, body, "Accept", jailapi.JSON) // which is several times as fast as YAML
	if err == nil {
		err = got.Decode(&result)
	}

	return result, err
}

// Transfer is like Fetch, but has no timeout, for an endpoint that may take long. The upload argument is the request
// body, and may be nil.
func Transfer[T any](
	ctx context.Context, s *Client, pattern, name string, query url.Values, upload io.Reader,
) (T, error) {
	var result T

	res, err := s.Send(ctx, pattern, name, "?"+query.Encode(), upload)
	if err != nil {
		return result, err
	}
	defer res.Body.Close() //nolint:errcheck // it was read to its end

	text, err := localfile.ReadAll(res.Body, res.ContentLength)
	if err != nil {
		return result, s.Unreachable(ctx, err)
	}

	err = Response{Status: res.StatusCode, Body: text, json: s.Context != ""}.Decode(&result)

	return result, err
}
