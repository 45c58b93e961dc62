// Package daemon provides what Keel's long-running commands share: an HTTP server with timeouts and connection limits,
// health probes, metrics and graceful shutdown.
//
// A [Server] listens on any number of addresses, and [Health] holds the state behind the probes. The agents, the
// Kubernetes controller, the jail control plane and keel ui use this package.
package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/tlspu/keel/core/report"
)

// ErrAddress is returned by Listen for a malformed address.
var ErrAddress = errors.New("invalid address: use :PORT or HOST:PORT, such as :8080, or 0 for none")

// DefaultMaxConnections is enough for probes and metrics.
const DefaultMaxConnections = 64

// limits holds the bounds that protect a server from overload, because everybody in the cluster can reach it.
type limits struct {
	header  time.Duration
	read    time.Duration
	write   time.Duration
	idle    time.Duration
	grace   time.Duration // for in-flight requests at shutdown
	headers int           // bytes
	conns   int           // for each address of Listen
}

func defaults() limits {
	return limits{
		header:  5 * time.Second,
		read:    10 * time.Second,
		write:   30 * time.Second,
		idle:    60 * time.Second,
		grace:   3 * time.Second,
		headers: 8 << 10,
		conns:   DefaultMaxConnections,
	}
}

// A Server is an HTTP server that listens on any number of addresses. Every request has a deadline, which a streaming
// handler extends with an http.ResponseController.
type Server struct {
	// Retry, if set, selects the errors that Listen tolerates. For such an error, Listen logs it and succeeds, and
	// Serve keeps trying to open the address.
	Retry func(error) bool

	log       *slog.Logger
	limits    limits
	endpoints []endpoint
}

// endpoint is one open address.
type endpoint struct {
	setting  string // the flag that configured it
	listener net.Listener
	handler  http.Handler
	public   bool // Serve limits its connections
}

// New returns a Server without addresses. Call Listen or Add, and then Serve or Close.
func New(log *slog.Logger) *Server { return &Server{log: log, limits: defaults()} }

// Add serves h on l and takes ownership of l. The setting argument names the listener in logs and errors. Add does not
// limit connections, so use it only for a listener that untrusted clients cannot reach.
func (s *Server) Add(setting string, l net.Listener, h http.Handler) {
	s.endpoints = append(s.endpoints, endpoint{setting: setting, listener: l, handler: h})
}

// AddTLS is like Add, but serves TLS and limits the number of connections. Use it for a listener that untrusted clients
// can reach.
func (s *Server) AddTLS(setting string, l net.Listener, config *tls.Config, h http.Handler) {
	limited := &limitListener{Listener: l, maxConns: s.limits.conns}
	s.Add(setting, tls.NewListener(limited, config), h)
}

// SetMaxConnections sets the connection limit for each address of Listen and AddTLS, from the setting max-connections.
// Call it before AddTLS and Serve.
func (s *Server) SetMaxConnections(n int) error {
	if n <= 0 {
		return report.Invalid(errors.New("max-connections must be greater than 0"))
	}

	s.limits.conns = n
	return nil
}

// ValidateAddress checks the syntax of a listen address. "0" and "" disable a listener.
func ValidateAddress(setting, addr string) error {
	if addr == "" || addr == "0" {
		return nil
	}

	_, port, err := net.SplitHostPort(addr)
	_, portErr := strconv.ParseUint(port, 10, 16)
	if err != nil || portErr != nil {
		return report.Invalid(fmt.Errorf("%s %q: %w", setting, addr, ErrAddress))
	}

	return nil
}

// Listen opens a TCP address, on which Serve will serve h. If addr is "0" or "", it does nothing. Every error names the
// setting and describes what to do.
func (s *Server) Listen(ctx context.Context, setting, addr string, h http.Handler) error {
	if addr == "" || addr == "0" {
		return nil
	}

	if err := ValidateAddress(setting, addr); err != nil {
		return err
	}

	var config net.ListenConfig
	l, err := config.Listen(ctx, "tcp", addr)

	if failure, ok := errors.AsType[*net.OpError](err); ok && s.Retry != nil && s.Retry(err) {
		s.log.Error("cannot open an address; running without it meanwhile", "settings", setting, "err", err)

		l = newPendingListener(ctx, failure.Addr)
	} else if err != nil {
		return fmt.Errorf("%s %s: %w: use another address, or 0 to disable it", setting, addr, err)
	}

	s.endpoints = append(s.endpoints, endpoint{setting: setting, listener: l, handler: h, public: true})
	return nil
}

// Monitor returns a Server that serves the metrics on metricsAddr and the probes on healthAddr. If both addresses are
// the same, one listener serves both.
func Monitor(
	ctx context.Context,
	metricsAddr, healthAddr string,
	metrics, probes http.Handler,
	log *slog.Logger,
) (*Server, error) {
	s := New(log)
	if err := s.Monitor(ctx, metricsAddr, healthAddr, metrics, probes); err != nil {
		s.Close()
		return nil, err
	}

	return s, nil
}

// Monitor adds the metrics and health listeners to an existing Server; see the function Monitor.
func (s *Server) Monitor(ctx context.Context, metricsAddr, healthAddr string, metrics, probes http.Handler) error {
	if metricsAddr == healthAddr {
		mux := http.NewServeMux()
		mux.Handle("/metrics", metrics)
		mux.Handle("/", probes)

		return s.Listen(ctx, "metrics-addr and health-addr", metricsAddr, mux)
	}

	if err := s.Listen(ctx, "metrics-addr", metricsAddr, metrics); err != nil {
		return err
	}

	return s.Listen(ctx, "health-addr", healthAddr, probes)
}

// Close closes the listeners of a Server on which Serve will not be called.
func (s *Server) Close() {
	for _, endpoint := range s.endpoints {
		_ = endpoint.listener.Close() // nothing was accepted
	}
}

// Serve serves requests until ctx is done, and then returns nil. If a listener fails, Serve stops the others and
// returns that error. Running requests get a few seconds to finish. Call it once.
func (s *Server) Serve(ctx context.Context) error {
	stopped := make(chan error, len(s.endpoints))
	servers := make([]*http.Server, 0, len(s.endpoints))
	for _, endpoint := range s.endpoints {
		server := s.server(endpoint.handler)
		servers = append(servers, server)
		s.log.Info("serving", "settings", endpoint.setting, "addr", endpoint.listener.Addr().String())

		l := endpoint.listener
		if endpoint.public {
			l = &limitListener{Listener: l, maxConns: s.limits.conns}
		}

		go func() {
			err := server.Serve(l)
			stopped <- fmt.Errorf("%s: %w", endpoint.setting, err)
		}()
	}

	var failed error
	select {
	case <-ctx.Done():
	case failed = <-stopped: // a server stops by itself only if it cannot accept
	}

	s.shutDown(ctx, servers)
	return failed
}

// shutDown stops the servers concurrently, and gives their requests the grace period to finish.
func (s *Server) shutDown(ctx context.Context, servers []*http.Server) {
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.limits.grace)
	defer cancel()

	var stopping sync.WaitGroup
	for _, server := range servers {
		stopping.Go(func() {
			if server.Shutdown(grace) != nil {
				_ = server.Close() // closes the remaining connections
			}
		})
	}

	stopping.Wait()
}

// Run serves requests while the given function runs. The function's context is cancelled when ctx is done. It is also
// cancelled when a listener fails, because a daemon must not keep running without its health probes. Run returns once
// both the server and the function have stopped.
func (s *Server) Run(ctx context.Context, work func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	served := make(chan error, 1)
	go func() {
		defer cancel()
		served <- s.Serve(ctx)
	}()

	err := work(ctx)
	cancel()
	return errors.Join(err, <-served)
}

func (s *Server) server(h http.Handler) *http.Server {
	errorLog := throttled{Handler: s.log.Handler(), limit: rate.NewLimiter(1, 50)}

	return &http.Server{
		Handler:           h,
		ConnContext:       withConn,
		ReadHeaderTimeout: s.limits.header,
		ReadTimeout:       s.limits.read,
		WriteTimeout:      s.limits.write,
		IdleTimeout:       s.limits.idle,
		MaxHeaderBytes:    s.limits.headers,
		ErrorLog:          slog.NewLogLogger(errorLog, slog.LevelWarn),
	}
}

// throttled is a log handler that drops records above a rate limit. Anybody can cause a failed TLS handshake, and could
// otherwise flood the log.
type throttled struct {
	slog.Handler
	limit *rate.Limiter
}

func (t throttled) Handle(ctx context.Context, r slog.Record) error {
	if !t.limit.Allow() {
		return nil
	}
	return t.Handler.Handle(ctx, r)
}
