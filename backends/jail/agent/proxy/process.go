package proxy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/wait"
)

// A proxy runs in its own process, so that connections and DNS survive the agent. The agent
// controls it over a Unix socket, with one JSON request and response per connection.
//
// After an upgrade the two sides are different releases, so the keys must not change.
type request struct {
	Config  *Config `json:"config,omitempty"`
	Release bool    `json:"release,omitempty"`
}

type response struct {
	Version  string   `json:"version"` // of the program
	Digest   string   `json:"digest"`  // of the configuration
	Problems Problems `json:"problems"`
	Released Config   `json:"released"`
}

const (
	controlTimeout = 10 * time.Second
	// drainTimeout limits how long a replaced process keeps relaying, and a removed replica its flows.
	drainTimeout = time.Hour
)

func (c Config) digest() string {
	data, _ := json.Marshal(c) // plain data
	return pki.Fingerprint(data)
}

// Run serves as the proxy process of a socket, until ctx is done or it has been released and its
// connections have finished. It takes over from the process that is there.
func Run(ctx context.Context, socket, version string, listen func() (net.Listener, error)) error {
	process := controlled{status: response{Version: version}}
	defer process.proxy.Release(ctx)

	// If it is stuck, listen fails.
	previous, _ := exchange(ctx, socket, request{Release: true}, &process.proxy.inherited)
	process.update(ctx, previous.Released)

	control, err := listen()
	if err != nil {
		return err
	}

	stop := context.AfterFunc(ctx, func() { _ = control.Close() })
	defer stop()

	for {
		conn, err := control.Accept()
		if errors.Is(err, net.ErrClosed) {
			break
		}

		if err != nil {
			_ = wait.Sleep(ctx, retryInterval) // the end of ctx closes the listener
			continue
		}

		process.answer(ctx, control, conn)
	}

	process.drain(ctx)

	return nil
}

// controlled is the proxy of this process, as the agent sees it.
type controlled struct {
	proxy  Proxy
	status response
}

func (c *controlled) update(ctx context.Context, config Config) {
	c.status.Problems, _ = c.proxy.Update(ctx, config) // it never fails
	c.status.Digest = config.digest()
}

// answer handles one request. If anything fails, the agent repeats it.
func (c *controlled) answer(ctx context.Context, control net.Listener, conn net.Conn) {
	defer conn.Close() //nolint:errcheck // see above

	if conn.SetDeadline(controlDeadline(ctx)) != nil {
		return
	}

	var received request
	err := json.NewDecoder(conn).Decode(&received)
	switch {
	case err != nil:
		// The unchanged digest tells the agent.
	case received.Release:
		_ = control.Close()
		c.proxy.sendSockets(conn.(*net.UnixConn))
		c.status.Released = c.proxy.Release(ctx)
	case received.Config != nil:
		c.update(ctx, *received.Config)
	}

	_ = json.NewEncoder(conn).Encode(c.status)
}

// drain waits until the established connections have finished.
func (c *controlled) drain(ctx context.Context) {
	finished := wait.NewSignal()
	go func() {
		c.proxy.relays.Wait()
		finished.Notify()
	}()

	_ = finished.Wait(ctx, drainTimeout) // the process exits in any case
}

// controlDeadline returns the end of the timeout for one request, or that of ctx if it is earlier.
func controlDeadline(ctx context.Context) time.Time {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()

	deadline, _ := ctx.Deadline()

	return deadline
}

func call(ctx context.Context, socket string, message request) (response, error) {
	var unwanted inheritedSockets
	defer unwanted.close()

	return exchange(ctx, socket, message, &unwanted)
}

// exchange is call for a successor, which keeps the sockets that come with the response.
func exchange(ctx context.Context, socket string, message request, sockets *inheritedSockets) (res response, err error) {
	conn, err := net.DialTimeout("unix", socket, controlTimeout)
	if err != nil {
		return res, err
	}
	defer conn.Close() //nolint:errcheck // the response was read

	if err := conn.SetDeadline(controlDeadline(ctx)); err != nil {
		return res, err
	}

	if err := json.NewEncoder(conn).Encode(message); err != nil {
		return res, err
	}

	err = json.NewDecoder(socketReader{conn: conn.(*net.UnixConn), into: sockets}).Decode(&res)

	return res, err
}

// A Process starts and configures the [Proxy] in a separate process, so that connections survive a restart of the
// agent.
type Process struct {
	Socket string
	// Version is the version of this program. A process of another version is replaced.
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
		res, err = p.start(ctx)
		if err != nil {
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

	var status response
	err := wait.Poll{Interval: 5 * time.Millisecond, MaxInterval: retryInterval}.Until(ctx, func() (bool, error) {
		var err error
		status, err = call(ctx, p.Socket, request{})

		return err == nil && status.Version == p.Version, nil
	})
	if err != nil {
		hint := cmp.Or(p.Output(), "kill the process keel jail-agent proxy")
		return response{}, fmt.Errorf("no response on %s: %s", p.Socket, hint)
	}

	return status, nil
}

// Stop makes the process, if there is one, exit once its connections have finished.
func (p Process) Stop(ctx context.Context) {
	_, _ = call(ctx, p.Socket, request{Release: true})
}

// ServeLocal implements [driver.ServeLocal]. The process only runs while it has something to serve.
func (p Process) ServeLocal(ctx context.Context, local driver.Local) (map[string]string, error) {
	if local.IsEmpty() {
		p.Stop(ctx)
		return nil, nil
	}

	return p.Update(ctx, Config{Local: local})
}
