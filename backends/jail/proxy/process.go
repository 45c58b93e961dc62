package proxy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/tlspu/keel/core/pki"
)

// A proxy runs in its own process, so that connections and DNS survive the agent. The agent
// controls it over a Unix socket, with one JSON request and response per connection.
type request struct {
	Config  *Config `json:",omitempty"`
	Release bool    `json:",omitempty"`
}

type response struct {
	Version  string // of the program
	Digest   string // of the configuration
	Problems Problems
	Released Config
}

const (
	controlTimeout = 10 * time.Second
	// drainTimeout limits how long a replaced process keeps relaying.
	drainTimeout = time.Hour
)

func (c Config) digest() string {
	data, _ := json.Marshal(c) // plain data
	return pki.Fingerprint(data)
}

// Run serves as the proxy process of a socket, until ctx is done or it has been released and its
// connections have finished. It takes over from the process that is there.
func Run(ctx context.Context, socket, version string, listen func() (net.Listener, error)) error {
	var p Proxy
	defer p.Release(ctx)
	previous, _ := call(ctx, socket, request{Release: true}) // if it is stuck, listen fails
	status := response{Version: version}
	update := func(c Config) {
		status.Problems, _ = p.Update(ctx, c)
		status.Digest = c.digest()
	}
	update(previous.Released)
	control, err := listen()
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = control.Close() })()
	for {
		conn, err := control.Accept()
		if errors.Is(err, net.ErrClosed) {
			break
		} else if err != nil {
			<-time.After(retryInterval)
			continue
		}
		var r request
		switch err := cmp.Or(conn.SetDeadline(deadline(ctx, controlTimeout)), json.NewDecoder(conn).Decode(&r)); {
		case err != nil:
		case r.Release:
			_ = control.Close()
			status.Released = p.Release(ctx)
		case r.Config != nil:
			update(*r.Config)
		}
		_ = json.NewEncoder(conn).Encode(status) // the agent repeats its request
		_ = conn.Close()
	}
	draining, done := context.WithTimeout(ctx, drainTimeout)
	go func() {
		defer done()
		p.relays.Wait()
	}()
	<-draining.Done()
	return nil
}

func call(ctx context.Context, socket string, r request) (res response, err error) {
	conn, err := net.DialTimeout("unix", socket, controlTimeout)
	if err != nil {
		return res, err
	}
	defer conn.Close() //nolint:errcheck // the response was read
	if err := cmp.Or(conn.SetDeadline(deadline(ctx, controlTimeout)), json.NewEncoder(conn).Encode(r)); err != nil {
		return res, err
	}
	err = json.NewDecoder(conn).Decode(&res)
	return res, err
}

// A Process controls a proxy in another process.
type Process struct {
	Socket string
	// Version is that of this program. A process of another version is replaced.
	Version string
	// Start starts a detached process that calls [Run].
	Start func(context.Context) error
	// Output returns the last lines that the process has printed.
	Output func() string
}

// Update is like [Proxy.Update]. It starts the process if necessary.
func (p Process) Update(ctx context.Context, config Config) (Problems, error) {
	res, err := call(ctx, p.Socket, request{})
	if err != nil || res.Version != p.Version {
		if res, err = p.start(ctx); err != nil {
			return nil, fmt.Errorf("start the service proxy: %w", err)
		}
	}
	if digest := config.digest(); res.Digest != digest || len(res.Problems) > 0 {
		res, err = call(ctx, p.Socket, request{Config: &config})
		if err != nil {
			return nil, fmt.Errorf("configure the service proxy: %w", err)
		}
		if res.Digest != digest {
			return nil, errors.New("the service proxy did not accept its configuration: restart the agent")
		}
	}
	return res.Problems, nil
}

func (p Process) start(ctx context.Context) (response, error) {
	if err := p.Start(ctx); err != nil {
		return response{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	for {
		if res, err := call(ctx, p.Socket, request{}); err == nil && res.Version == p.Version {
			return res, nil
		}
		select {
		case <-ctx.Done():
			return response{}, fmt.Errorf("no response on %s: %s", p.Socket, cmp.Or(p.Output(), "kill the process keel jail-agent proxy"))
		case <-time.After(retryInterval):
		}
	}
}

// Stop makes the process, if there is one, exit once its connections have finished.
func (p Process) Stop(ctx context.Context) { _, _ = call(ctx, p.Socket, request{Release: true}) }
