package acme

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"

	"github.com/tlspu/keel/core/dns01"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/must"
)

func TestMain(m *testing.M) {
	must.Do(errors.Join(os.Setenv("PEBBLE_VA_NOSLEEP", "1"), os.Setenv("PEBBLE_AUTHZREUSE", "0"), os.Setenv("PEBBLE_WFE_NONCEREJECT", "0")))
	m.Run()
}

const token, day = "correct-token", 24 * time.Hour

// A setup is all that another process needs to share a fixture.
type setup struct {
	Dir, Zone, Directory, DNS, Token string
	Hosts                            []string
	KeyVersion                       int
	Skew                             time.Duration
}

// fileProvider keeps each record as a file, named NAME+VALUE.
type fileProvider struct {
	setup
	step func()
}

func (p fileProvider) change(f func() error) error {
	if p.Token != token {
		return errors.New("invalid token " + p.Token)
	}
	p.step()
	defer p.step()
	return f()
}

func (p fileProvider) Add(_ context.Context, r dns01.Record) error {
	return p.change(func() error { return os.WriteFile(p.Zone+"/"+r.Name+"+"+r.Value, nil, 0o600) })
}

func (p fileProvider) Remove(_ context.Context, r dns01.Record) error {
	return p.change(func() error { return os.RemoveAll(p.Zone + "/" + r.Name + "+" + r.Value) })
}

// manager calls step after each request to the CA, and around each DNS change.
func (s setup) manager(t *testing.T, step func()) *Manager {
	m := NewManager(Options{
		Files: must.Get(host.OpenTree(s.Dir)), Directory: s.Directory, Resolvers: []string{s.DNS}, PropagationTimeout: 300 * time.Millisecond,
		Provider: func(context.Context, dns01.Settings) (dns01.Provider, error) { return fileProvider{s, step}, nil },
		Settings: func(context.Context) (dns01.Settings, error) { return dns01.Settings{"TOKEN": s.Token}, nil },
		Log:      slog.New(slog.DiscardHandler), Now: func() time.Time { return time.Now().Add(s.Skew) },
	})
	_, m.resolver.port, _ = net.SplitHostPort(s.DNS)
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	m.transport = transportFunc(func(r *http.Request) (*http.Response, error) {
		defer step()
		return transport.RoundTrip(r)
	})
	t.Cleanup(func() { m.Wait(); _ = m.Files.Close() })
	return m
}

// pass reconciles once with a new Manager, as after a restart.
func (s setup) pass(t *testing.T, step func()) Status {
	c := &certificate{Manager: s.manager(t, step), Request: Request{Hosts: s.Hosts, Email: "ops@example.com", KeyVersion: s.KeyVersion}, name: "site"}
	return c.status(c.reconcile(t.Context()))
}

// A fixture has pebble, and two name servers for example.com.
type fixture struct {
	*testing.T
	setup
	ca        *ca.CAImpl
	orders    atomic.Int32
	lagging   atomic.Bool // the second name server has no TXT records
	overrides atomic.Pointer[http.ServeMux]
	pebble    http.Handler
}

const zone = `example.com. SOA ns1.example.com. ops.example.com. 1 1 1 1 1
example.com. NS ns1.example.com.
example.com. NS ns2.example.com.
ns1.example.com. A 127.0.0.1
ns2.example.com. A 127.0.0.2
example.org. SOA ns1.example.com. ops.example.com. 1 1 1 1 1
_acme-challenge.alias.example.com. CNAME Target.example.org.
_acme-challenge.loop.example.com. CNAME _acme-challenge.loop.example.com.
_acme-challenge.wild.example.com. CNAME cdn.example.org.
*.wild.example.com. CNAME cdn.example.org.`

func (f *fixture) ServeDNS(w dns.ResponseWriter, query *dns.Msg) {
	q, res := query.Question[0], new(dns.Msg).SetReply(query)
	lines := strings.Split(zone, "\n")
	if files, _ := os.ReadDir(f.Zone); !f.lagging.Load() || strings.HasPrefix(w.LocalAddr().String(), "127.0.0.1:") {
		for _, file := range files {
			lines = append(lines, strings.Replace(file.Name(), "+", " TXT ", 1))
		}
	}
	for _, line := range lines {
		if rr := must.Get(dns.NewRR(line)); rr.Header().Name == q.Name && rr.Header().Rrtype == q.Qtype {
			res.Answer = append(res.Answer, rr)
		}
	}
	if q.Name == "broken.example.com." {
		res.Rcode = dns.RcodeServerFailure
	}
	_ = w.WriteMsg(res)
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{T: t, setup: setup{Dir: t.TempDir(), Zone: t.TempDir(), Token: token, Hosts: []string{"example.com", "*.example.com"}}}
	f.startNameServers()

	// Pebble marks an order as replaced in the background, and later reads the mark without a lock.
	// It logs in between, so the logger's mutex orders the two. A bare io.Discard would bypass it.
	quiet, store := log.New(io.MultiWriter(io.Discard), "", 0), db.NewMemoryStore()
	f.ca = ca.New(quiet, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {ValidityPeriod: uint64(90 * day / time.Second)}})
	f.pebble = new(wfe.New(quiet, store, va.New(quiet, 0, 0, false, f.DNS, store), f.ca, []string{"pebble"}, false, false, 0, 0)).Handler()
	f.override("/none", http.NotFound)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == newOrder {
			f.orders.Add(1)
		}
		f.overrides.Load().ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	f.Directory = server.URL + wfe.DirectoryPath
	return f
}

// startNameServers finds a port that is free on both addresses, and sets DNS.
func (f *fixture) startNameServers() {
	var err error

	for range 100 {
		var port string

		port, err = f.startNameServer("127.0.0.1:0")
		if err == nil {
			_, err = f.startNameServer("127.0.0.2:" + port)
		}

		if err == nil {
			f.DNS = "127.0.0.1:" + port
			return
		}
	}

	f.Fatal(err)
}

// startNameServer answers over TCP, and sends the clients of UDP there. If the UDP port were free,
// another test could get it, or a client, which would then take its own query for the answer.
func (f *fixture) startNameServer(address string) (port string, err error) {
	tcp, err := net.Listen("tcp", address)
	if err != nil {
		return "", err
	}
	f.Cleanup(func() { _ = tcp.Close() })

	udp, err := net.ListenPacket("udp", tcp.Addr().String())
	if err != nil {
		return "", err
	}
	f.Cleanup(func() { _ = udp.Close() })

	truncate := dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		res := new(dns.Msg).SetReply(query)
		res.Truncated = true

		_ = w.WriteMsg(res)
	})

	go func() { _ = dns.ActivateAndServe(tcp, nil, f) }()
	go func() { _ = dns.ActivateAndServe(nil, udp, truncate) }()

	_, port, err = net.SplitHostPort(tcp.Addr().String())

	return port, err
}

// Paths of pebble.
const newOrder, renewalInfo, authorization, download = "/order-plz", "/draft-ietf-acme-ari-03/", "/authZ/", "/certZ/"

// override replaces one endpoint of the CA, and restores all others.
func (f *fixture) override(pattern string, h http.HandlerFunc) {
	mux := http.NewServeMux()
	mux.Handle("/", f.pebble)
	mux.Handle(pattern, h)
	f.overrides.Store(mux)
}

// expect makes a pass at a time after the start, and checks the number of new orders and the error.
func (f *fixture) expect(at time.Duration, orders int32, wantErr string) Status {
	f.Helper()
	f.Skew = at
	s := f.pass(f.T, func() {})
	if got := f.orders.Swap(0); got != orders || !strings.Contains(s.LastError, wantErr) || wantErr == "" && s.LastError != "" {
		f.Fatalf("after %s: got %d orders and error %q, want %d and %q", at, got, s.LastError, orders, wantErr)
	}
	f.checkZone()
	return s
}

func (f *fixture) checkZone() {
	f.Helper()
	if left := must.Get(os.ReadDir(f.Zone)); len(left) > 0 {
		f.Errorf("TXT records are left: %v", left)
	}
}

// verify checks the stored pair as a client would.
func (f *fixture) verify() *x509.Certificate {
	f.Helper()
	pair, err := tls.LoadX509KeyPair(f.Dir+"/site.pem", f.Dir+"/site.pem")
	if err != nil {
		f.Fatal(err)
	}
	o := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	o.Roots.AddCert(f.ca.GetRootCert(0).Cert)
	o.Intermediates.AddCert(must.Get(x509.ParseCertificate(pair.Certificate[1])))
	for _, host := range f.Hosts {
		o.DNSName = strings.Replace(host, "*", "any", 1)
		if _, err := pair.Leaf.Verify(o); err != nil {
			f.Error(err)
		}
	}
	for _, file := range must.Get(os.ReadDir(f.Dir)) {
		if mode := must.Get(file.Info()).Mode(); mode != 0o600 {
			f.Errorf("%s has mode %s", file.Name(), mode)
		}
	}
	return pair.Leaf
}
