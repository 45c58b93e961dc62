// Package daemon provides what Keel's long-running commands share: an HTTP server with
// timeouts and connection limits, health probes, metrics and graceful shutdown.
package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tlspu/keel/core/report"
)

// ErrAddress is the error of Listen for a setting that is no address.
var ErrAddress = errors.New("is no address: write :PORT or HOST:PORT, such as :8080, or 0 for none")

// limits protect a server that everybody in the cluster can reach.
type limits struct {
	header, read, write, idle time.Duration
	grace                     time.Duration // for running requests at the end
	headers                   int           // bytes
	conns                     int           // for each address of Listen
}

func defaults() limits {
	return limits{
		header: 5 * time.Second, read: 10 * time.Second, write: 30 * time.Second, idle: 60 * time.Second,
		grace: 3 * time.Second, headers: 8 << 10, conns: 64,
	}
}

// A Server serves handlers at any number of addresses. All have deadlines: a handler that
// streams extends its own with an http.ResponseController.
type Server struct {
	log     *slog.Logger
	limits  limits
	serving []serving
}

// serving is one open address.
type serving struct {
	setting  string // with this address
	listener net.Listener
	handler  http.Handler
	public   bool // its connections are limited
}

// New returns a Server without addresses. Call Listen or Add, and then Serve or Close.
func New(log *slog.Logger) *Server { return &Server{log: log, limits: defaults()} }

// Add makes Serve answer on a listener, which belongs to the Server then. setting names
// it in logs and errors. The number of its connections is not limited: only trusted clients
// may reach it.
func (s *Server) Add(setting string, l net.Listener, h http.Handler) {
	s.serving = append(s.serving, serving{setting, l, h, false})
}

// Listen opens a TCP address for Serve. "0" and "" open none. Every error names the
// setting and says what to do.
func (s *Server) Listen(ctx context.Context, setting, addr string, h http.Handler) error {
	if addr == "" || addr == "0" {
		return nil
	}
	_, port, err := net.SplitHostPort(addr)
	if _, bad := strconv.ParseUint(port, 10, 16); err != nil || bad != nil {
		return report.Invalid(fmt.Errorf("%s %q: %w", setting, addr, ErrAddress))
	}
	var config net.ListenConfig
	l, err := config.Listen(ctx, "tcp", addr)
	if err != nil {
		return fmt.Errorf("%s %s: %w: give another address, or 0 for none", setting, addr, err)
	}
	s.serving = append(s.serving, serving{setting, l, h, true})
	return nil
}

// Monitor returns a Server for the settings metrics-addr and health-addr. If both are the
// same, one address serves everything.
func Monitor(ctx context.Context, metricsAddr, healthAddr string, metrics, probes http.Handler, log *slog.Logger) (*Server, error) {
	s := New(log)
	var err error
	if metricsAddr == healthAddr {
		mux := http.NewServeMux()
		mux.Handle("/metrics", metrics)
		mux.Handle("/", probes)
		err = s.Listen(ctx, "metrics-addr and health-addr", metricsAddr, mux)
	} else if err = s.Listen(ctx, "metrics-addr", metricsAddr, metrics); err == nil {
		err = s.Listen(ctx, "health-addr", healthAddr, probes)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// Close closes the addresses of a Server without serving.
func (s *Server) Close() {
	for _, a := range s.serving {
		_ = a.listener.Close() // nothing was accepted
	}
}

// Serve answers requests until ctx ends, then returns nil. Running requests get a few
// seconds to finish. Call it once.
func (s *Server) Serve(ctx context.Context) error {
	ended := make(chan error, len(s.serving))
	servers := make([]*http.Server, 0, len(s.serving))
	for _, a := range s.serving {
		server := s.server(a.handler)
		servers = append(servers, server)
		s.log.Info("serving", "settings", a.setting, "addr", a.listener.Addr().String())
		l := a.listener
		if a.public {
			l = &limited{Listener: l, most: s.limits.conns}
		}
		go func() {
			err := server.Serve(l)
			ended <- fmt.Errorf("%s: %w", a.setting, err)
		}()
	}
	var failed error
	select {
	case <-ctx.Done():
	case failed = <-ended: // a server ends by itself only if it cannot accept
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.limits.grace)
	defer cancel()
	var stopping sync.WaitGroup
	for _, server := range servers {
		stopping.Go(func() {
			if server.Shutdown(last) != nil {
				_ = server.Close() // closes the remaining connections
			}
		})
	}
	stopping.Wait()
	return failed
}

// Run serves requests while work runs. The context of work is cancelled when ctx is, or
// when a listener fails, because a daemon must not keep running without its probes. Run
// returns once both have stopped.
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
	return &http.Server{
		Handler:           h,
		ReadHeaderTimeout: s.limits.header, ReadTimeout: s.limits.read, WriteTimeout: s.limits.write, IdleTimeout: s.limits.idle,
		MaxHeaderBytes: s.limits.headers,
		ErrorLog:       slog.NewLogLogger(s.log.Handler(), slog.LevelWarn),
	}
}

// A limited listener has a maximum number of connections: one more closes the oldest.
// Otherwise a client with many idle connections could block the kubelet's probes and
// get the process killed.
type limited struct {
	net.Listener
	most int

	mu   sync.Mutex
	open []*place // oldest first
}

func (l *limited) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	p := &place{Conn: c, of: l}
	l.mu.Lock()
	l.open = append(l.open, p)
	oldest := l.open[0]
	full := len(l.open) > l.most
	l.mu.Unlock()
	if full {
		_ = oldest.Close() // its client sees it
	}
	return p, nil
}

// A place is a counted connection.
type place struct {
	net.Conn
	of *limited
}

func (p *place) Close() error {
	p.of.mu.Lock()
	p.of.open = slices.DeleteFunc(p.of.open, func(other *place) bool { return other == p })
	p.of.mu.Unlock()
	return p.Conn.Close()
}
