// Package clusterclient connects nodes and the CLI to the leading control plane.
package clusterclient

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/report"
)

// A Context is the content of a credentials file.
type Context struct {
	Name    string         `json:"name"`
	Servers []string       `json:"servers"`
	Subnet  netip.Prefix   `json:"subnet,omitzero"`  // of a node
	Address netip.AddrPort `json:"address,omitzero"` // with which a node joined
	Token   string         `json:"token,omitempty"`  // fingerprint of the token that was redeemed
	pki.Credentials
}

// Save replaces the file atomically. Only its owner can read it.
func (c Context) Save(ctx context.Context, path string) error {
	data, _ := json.MarshalIndent(c, "", "  ") // plain data
	return localfile.WriteFile(ctx, path, append(data, '\n'))
}

// Load reads a credentials file.
func Load(path string) (c Context, err error) {
	data, err := os.ReadFile(path)
	if err == nil && (json.Unmarshal(data, &c) != nil || len(c.Key) != ed25519.PrivateKeySize || len(c.Servers) == 0) {
		err = fmt.Errorf("%s is not a cluster context", path)
	}
	return c, err
}

// Join redeems a token and saves the credentials at path. Repeating it has no effect. Only nodes
// have an address.
func Join(ctx context.Context, path string, servers []string, token, name string, address netip.AddrPort) (Context, error) {
	c, err := Load(path)
	pin, secret, ok := strings.Cut(token, ".")
	switch {
	case !ok || len(servers) == 0:
		return c, report.Invalid(errors.New("joining needs --join and a --token from keel cluster token"))
	case errors.Is(err, fs.ErrNotExist):
		c.Key = pki.NewKey()
	case err != nil, c.Token == pki.Fingerprint([]byte(token)):
		return c, err
	case c.Certificate != nil && (pki.Fingerprint(c.CA) != pin || c.Name != name):
		return c, fmt.Errorf("%s belongs to another cluster or name: move it away first", path)
	}
	c.Name, c.Servers, c.Address = name, split(servers), address
	for _, server := range c.Servers {
		if c.CA, err = pki.FetchCA(ctx, server, pin); err == nil {
			break
		}
	}
	if err == nil {
		err = c.Save(ctx, path) // with the same key, a request whose response was lost can be repeated
	}
	if err != nil {
		return c, err
	}
	c.Certificate = nil // it may have expired
	client := New(c, path, jailapi.ResponseTimeout)
	defer client.Close()
	var grant clusterapi.Grant
	request := clusterapi.JoinRequest{Secret: secret, Name: name, PublicKey: c.PublicKey(), Address: address, Subnet: c.Subnet}
	if err := client.Call(ctx, clusterapi.Join, "", request, &grant); err != nil {
		return c, err
	}
	c.Certificate, c.Subnet, c.Token = grant.Certificate, grant.Subnet, pki.Fingerprint([]byte(token))
	return c, c.Save(ctx, path)
}

func split(servers []string) []string { return strings.Split(strings.Join(servers, ","), ",") }

// A Client fails over between control planes. It is safe for concurrent use.
type Client struct {
	path      string
	context   atomic.Pointer[Context]
	transport atomic.Pointer[http.Transport]
	servers   atomic.Pointer[[]string]
	leader    atomic.Int64 // index of the server that responded last
}

// New returns a client that waits at most timeout for each server. Renewals are saved at path.
func New(c Context, path string, timeout time.Duration) *Client {
	client := &Client{path: path}
	c.Servers = split(c.Servers)
	client.use(c, timeout)
	client.SetAlternatives(nil)
	return client
}

func (c *Client) use(next Context, timeout time.Duration) {
	c.context.Store(&next)
	c.transport.Store(NewTransport(next.ClientTLS(clusterapi.RoleControlPlane, clusterapi.ServerName), timeout))
}

// SetAlternatives sets the servers to try in addition to those of the context.
func (c *Client) SetAlternatives(servers []string) {
	all := slices.Clone(c.context.Load().Servers)
	for _, server := range split(servers) {
		if server != "" && !slices.Contains(all, server) {
			all = append(all, server)
		}
	}
	c.servers.Store(&all)
}

// NewTransport returns a transport that gives up quickly on an unreachable or paused server.
func NewTransport(config *tls.Config, timeout time.Duration) *http.Transport {
	return &http.Transport{
		DialContext: (&net.Dialer{Timeout: 2 * time.Second}).DialContext, TLSClientConfig: config,
		TLSHandshakeTimeout: 3 * time.Second, ResponseHeaderTimeout: timeout, IdleConnTimeout: 30 * time.Second,
	}
}

// Close closes idle connections.
func (c *Client) Close() { c.transport.Load().CloseIdleConnections() }

// Credentials returns the current certificate.
func (c *Client) Credentials() pki.Credentials { return c.context.Load().Credentials }

// Renew replaces the certificate if it is due.
func (c *Client) Renew(ctx context.Context, now time.Time) error {
	next := *c.context.Load()
	if !next.Due(now) {
		return nil
	}
	var grant clusterapi.Grant
	if err := c.Call(ctx, clusterapi.Renew, "", nil, &grant); err != nil {
		return err
	}
	next.Certificate = grant.Certificate
	if err := next.Save(ctx, c.path); err != nil {
		return err
	}
	c.Close()
	c.use(next, c.transport.Load().ResponseHeaderTimeout)
	return nil
}

// Do sends a request with a JSON body to each server in turn, until one is available. The caller
// closes the response body.
func (c *Client) Do(ctx context.Context, method, path string, body any) (*http.Response, error) {
	var data []byte
	if body != nil {
		var err error
		if data, err = json.Marshal(body); err != nil {
			return nil, err
		}
	}
	var failures []string
	servers, first := *c.servers.Load(), int(c.leader.Load())
	for i := range servers {
		at := (first + i) % len(servers)
		req, err := http.NewRequestWithContext(ctx, method, "https://"+servers[at]+path, bytes.NewReader(data))
		if err != nil {
			return nil, err
		}
		res, err := c.transport.Load().RoundTrip(req)
		if err == nil && res.StatusCode != http.StatusServiceUnavailable {
			c.leader.Store(int64(at))
			return res, nil
		}
		if err == nil {
			err = ReadError(res)
		}
		failures = append(failures, servers[at]+": "+err.Error())
	}
	return nil, &report.ExitError{Code: report.ExitUnreachable, Err: errors.New("no control plane is available: " + strings.Join(failures, "; "))}
}

// Call sends a request and decodes the response.
func (c *Client) Call(ctx context.Context, pattern, name string, body, into any) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	method, path := jailapi.Endpoint(pattern, name)
	res, err := c.Do(ctx, method, path, body)
	if err != nil {
		return err
	}
	if res.StatusCode >= http.StatusMultipleChoices {
		return ReadError(res)
	}
	data, err := io.ReadAll(res.Body)
	return cmp.Or(err, res.Body.Close(), json.Unmarshal(data, into))
}

// ReadError returns the error in a response, and closes it.
func ReadError(res *http.Response) error {
	var body jailapi.Error
	_ = json.NewDecoder(io.LimitReader(res.Body, 64<<10)).Decode(&body) // the status is enough
	_ = res.Body.Close()
	return errors.New(cmp.Or(body.Error, res.Status))
}
