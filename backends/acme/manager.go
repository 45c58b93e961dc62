// Package acme obtains and renews certificates with DNS-01 or HTTP-01 challenges (RFC 8555, RFC 9773).
//
// A certificate has two files. NAME.pem holds its key and chain, so that one rename replaces
// both. NAME.json holds its schedule, and the TXT records that may still exist.
package acme

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"maps"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/core/dns01"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// LetsEncrypt is the production directory of Let's Encrypt.
const LetsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

// Options configure a [Manager]: where it stores certificates, which CA it asks, and which DNS provider it uses.
type Options struct {
	Files     *host.Tree     // a private directory
	Directory string         // the URL of the CA
	Roots     *x509.CertPool // for the CA's API; nil: the system's
	// Provider is nil if none is configured. Orders then use HTTP-01: see [Manager.Challenges].
	Provider dns01.Factory
	// Settings is called again and again, so that corrected credentials need no restart.
	Settings           func(context.Context) (dns01.Settings, error)
	Resolvers          []string // HOST[:PORT] of recursive servers; empty: the host's
	PropagationTimeout time.Duration
	Log                *slog.Logger
	Now                func() time.Time
}

// A Request describes a certificate. Hosts are in lower case, and may be wildcards.
type Request struct {
	Hosts []string
	Email string

	// KeyVersion replaces the certificate and its key whenever it changes.
	KeyVersion int

	// Shared is the Pair.PEM of another host with the same Request, or nil.
	Shared []byte
	// Passive leaves all orders to that host.
	Passive bool
}

// Status is the state of a certificate.
type Status struct {
	// Pair is the stored certificate, or nil. It may be expired, or lack requested hosts.
	Pair *Pair
	// Current is true if Pair comes from the configured CA and has the requested hosts.
	Current   bool
	LastError string
}

// A Manager orders and renews certificates. Each certificate has its own goroutine, so a slow order delays neither
// other orders nor the caller.
type Manager struct {
	Options
	resolver  resolver
	transport http.RoundTripper
	orders    chan struct{} // limits concurrent orders
	changed   wait.Signal
	accounts  sync.Mutex

	publicRoots *x509.CertPool // nil: the system's

	challengesMu sync.Mutex
	challenges   map[string][]*Challenge // by certificate

	workers map[string]*worker
	listed  bool
	running sync.WaitGroup
}

type worker struct {
	request Request
	cancel  context.CancelFunc
	done    chan struct{}

	mu     sync.Mutex
	status Status
}

const (
	checkInterval = 5 * time.Second
	maxOrders     = 16
)

// NewManager returns a Manager without certificates. It does no I/O.
func NewManager(o Options) *Manager {
	return &Manager{
		Options:    o,
		resolver:   resolver{o.Resolvers, "53"},
		workers:    map[string]*worker{},
		challenges: map[string][]*Challenge{},
		orders:     make(chan struct{}, maxOrders),
		changed:    wait.NewSignal(),
		transport: &http.Transport{
			Proxy:           http.ProxyFromEnvironment,
			TLSClientConfig: &tls.Config{RootCAs: o.Roots},
			IdleConnTimeout: time.Minute,
		},
	}
}

// Sync sets the wanted certificates, and returns their status without waiting for the network.
// Work continues until ctx is done. Names must be DNS labels. Other certificates are kept until
// they expire, so that requesting one again needs no order. Sync is not safe for concurrent use.
func (m *Manager) Sync(ctx context.Context, wanted map[string]Request) map[string]Status {
	all := m.unfinished()
	maps.Copy(all, wanted)

	for name, request := range all {
		if old := m.workers[name]; old == nil || !reflect.DeepEqual(old.request, request) {
			m.workers[name] = m.start(ctx, &certificate{Manager: m, Request: request, name: name}, old)
		}
	}

	statuses := map[string]Status{}
	for name := range wanted {
		w := m.workers[name]
		w.mu.Lock()
		statuses[name] = w.status
		w.mu.Unlock()
	}

	return statuses
}

// unfinished returns an empty request for each certificate that still has a worker or files.
func (m *Manager) unfinished() map[string]Request {
	all := map[string]Request{}

	// An earlier process may have left files. Later ones all come from a worker.
	if !m.listed {
		files, err := m.Files.List("/")
		m.listed = err == nil

		for _, file := range files {
			if name, ok := strings.CutSuffix(file, ".json"); ok {
				all[name] = Request{}
			}
		}
	}

	for name, w := range m.workers {
		select {
		case <-w.done:
			delete(m.workers, name)
		default:
			all[name] = Request{}
		}
	}

	return all
}

// Changed receives a value when Sync would return something new.
func (m *Manager) Changed() <-chan struct{} { return m.changed }

// Wait returns when all work has stopped. Cancel the context of Sync first.
func (m *Manager) Wait() { m.running.Wait() }

func (m *Manager) start(ctx context.Context, c *certificate, previous *worker) *worker {
	ctx, cancel := context.WithCancel(ctx)
	w := &worker{request: c.Request, cancel: cancel, done: make(chan struct{}), status: c.status(c.load())}

	m.running.Go(func() {
		defer close(w.done)
		defer cancel()

		if previous != nil {
			previous.cancel()
			<-previous.done
		}

		for ctx.Err() == nil && !c.removed {
			err := c.reconcile(ctx)
			if ctx.Err() == nil {
				m.publish(c.name, w, c.status(err))
			}

			_ = wait.Sleep(ctx, checkInterval) // the loop checks ctx
		}
	})

	return w
}

func (m *Manager) publish(name string, w *worker, s Status) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if s == w.status {
		return
	}
	if s.LastError != "" && s.LastError != w.status.LastError {
		m.Log.Error("certificate failed", "name", name, "err", s.LastError)
	}

	w.status = s
	m.changed.Notify()
}

// describe formats an error that may quote a server or a script.
func describe(err error, secrets dns01.Settings) string {
	const limit = 1000
	text := secrets.Redact(report.OneLine(err))
	return strings.ToValidUTF8(text[:min(len(text), limit)], "")
}
