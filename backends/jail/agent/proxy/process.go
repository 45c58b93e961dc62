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

// A request is a message from the agent to the proxy process. The proxy runs in its own process so that connections and
// DNS survive a restart of the agent. The agent controls the process over a Unix socket, with one JSON request and
// response per connection.
//
// After an upgrade, the two sides are different releases, so the JSON keys must not change.
type request struct {
	Config  *Config `json:"config,omitempty"`
	Release bool    `json:"release,omitempty"`
}

type response struct {
	Version  string   `json:"version"` // the version of the proxy process
	Digest   string   `json:"digest"`  // the digest of the configuration that the process serves
	Problems Problems `json:"problems"`
	Released Config   `json:"released"`
}

const (
	controlTimeout = 10 * time.Second
	// drainTimeout limits how long a replaced process keeps relaying its connections, and how long a removed replica
	// keeps its flows in the kernel.
	drainTimeout = time.Hour
)

func (c Config) digest() string {
	data, _ := json.Marshal(c) // plain data
	return pki.Fingerprint(data)
}

// Run is the main function of the proxy process. It answers requests on the control socket, which the listen function
// must open at the given path. If another proxy process already serves that path, Run first takes over its
// configuration and its listening sockets.
//
// Run returns when ctx is done. It also returns once this process has been told to close its listeners and its
// connections have finished.
func Run(ctx context.Context, socket, version string, listen func() (net.Listener, error)) error {
	process := controlled{status: response{Version: version}}
	defer process.proxy.Release(ctx)

	// Ignore the error, because there may be no previous process. If one exists but is stuck, listen fails below.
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
			_ = wait.Sleep(ctx, retryInterval) // when ctx is done, the listener is closed, which ends the loop
			continue
		}

		process.answer(ctx, control, conn)
	}

	process.drain(ctx)

	return nil
}

// controlled holds the Proxy of this process, together with the status that is reported to the agent.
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
	defer conn.Close() //nolint:errcheck // the agent repeats a failed request

	if conn.SetDeadline(controlDeadline(ctx)) != nil {
		return
	}

	var received request
	err := json.NewDecoder(conn).Decode(&received)
	switch {
	case err != nil:
		// The response carries the old digest, which tells the agent that its configuration was not accepted.
	case received.Release:
		_ = control.Close()
		c.proxy.sendSockets(conn.(*net.UnixConn))
		c.status.Released = c.proxy.Release(ctx)
	case received.Config != nil:
		c.update(ctx, *received.Config)
	}

	_ = json.NewEncoder(conn).Encode(c.status)
}

// drain waits until the established connections have finished, but no longer than drainTimeout.
func (c *controlled) drain(ctx context.Context) {
	finished := wait.NewSignal()
	go func() {
		c.proxy.relays.Wait()
		finished.Notify()
	}()

	_ = finished.Wait(ctx, drainTimeout) // the process exits in any case
}

// controlDeadline returns the deadline for one request: controlTimeout from now, or the deadline of ctx if that is
// earlier.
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

// exchange sends message to the proxy process at the given Unix socket, and returns the response.
// Listening sockets that arrive with the response are added to sockets, which is how a new proxy
// process takes over from the old one.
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
	// Version is the version of this program. Update replaces a running process that reports another version.
	Version string
	// Start starts a detached process that calls [Run].
	Start func(context.Context) error
	// Output returns the last lines that the process has printed.
	Output func() string
}

// Update sends a configuration to the proxy process, which applies it with [Proxy.Update]. If no process of the right
// version is running, Update starts one first.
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

// Stop tells the proxy process to close its listeners, and to exit once its connections have finished. It does nothing
// if no process is running.
func (p Process) Stop(ctx context.Context) {
	_, _ = call(ctx, p.Socket, request{Release: true})
}

// ServeLocal implements [driver.ServeLocal]. It stops the proxy process if there is nothing to serve.
func (p Process) ServeLocal(ctx context.Context, local driver.Local) (map[string]string, error) {
	if local.IsEmpty() {
		p.Stop(ctx)
		return nil, nil
	}

	return p.Update(ctx, Config{Local: local})
}
