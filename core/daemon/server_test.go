package daemon

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

const anyPort = "127.0.0.1:0"

// waitTimeout limits every wait in these tests.
const waitTimeout = 20 * time.Second

// metrics serves only /metrics.
func metrics() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "up 1\n") })
	return mux
}

// listening opens both addresses, with metrics and probes of a healthy agent.
func listening(t *testing.T, metricsAddr, healthAddr string) *Server {
	t.Helper()
	s, err := Monitor(t.Context(), metricsAddr, healthAddr, metrics(), healthy().Handler(func() time.Time { return noon }), quiet(t))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// serve runs s until stop is called, which returns the result of Serve.
func serve(t *testing.T, s *Server) (stop func() error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(ctx) }()
	stop = func() error {
		cancel()
		select {
		case err := <-ended:
			ended <- err
			return err
		case <-time.After(waitTimeout):
			return errors.New("Serve does not end")
		}
	}
	t.Cleanup(func() {
		if err := stop(); err != nil {
			t.Error(err)
		}
	})
	return stop
}

// addrs returns the open addresses, that of metrics first.
func (s *Server) addrs() (list []net.Addr) {
	for _, a := range s.endpoints {
		list = append(list, a.listener.Addr())
	}
	return list
}

// dial opens a connection to s with a deadline.
func dial(t *testing.T, s *Server) net.Conn {
	t.Helper()
	var d net.Dialer
	c, err := d.DialContext(t.Context(), "tcp", s.addrs()[0].String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	if err := c.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	return c
}

// send sends text and reads the result to the end of the connection.
func send(t *testing.T, s *Server, text string) string {
	t.Helper()
	c := dial(t, s)
	if _, err := io.WriteString(c, text); err != nil {
		t.Fatal(err)
	}
	response, err := io.ReadAll(c)
	if timeout := net.Error(nil); errors.As(err, &timeout) && timeout.Timeout() {
		t.Fatalf("the connection stays open; it reported %q", response)
	}
	return string(response) // an error also ends it: the server closed a connection with unread data
}

func get(t *testing.T, addr net.Addr, path string) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr.String()+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	return resp.StatusCode
}

func TestMonitor_addresses(t *testing.T) {
	const found, missing = http.StatusOK, http.StatusNotFound
	type paths map[string]int
	tests := []struct {
		name, metrics, health string
		want                  []paths // of each address
	}{
		{"one for both", anyPort, anyPort, []paths{{"/metrics": found, "/healthz": found, "/readyz": found, "/": missing, "/debug/vars": missing}}},
		// Another spelling of anyPort. The name localhost would need an /etc/hosts.
		{"one for each", anyPort, "127.0.0.1:00", []paths{
			{"/metrics": found, "/healthz": missing, "/readyz": missing, "/debug/vars": missing, "/debug/pprof/": missing},
			{"/metrics": missing, "/healthz": found, "/readyz": found},
		}},
		{"metrics off", "0", anyPort, []paths{{"/metrics": missing, "/healthz": found}}},
		{"metrics not given", "", anyPort, []paths{{"/metrics": missing, "/healthz": found}}},
		{"probes off", anyPort, "0", []paths{{"/metrics": found, "/healthz": missing}}},
		{"both off", "0", "0", nil},
		{"neither given", "", "", nil},
		{"one off, one not given", "", "0", nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := listening(t, tt.metrics, tt.health)
			stop := serve(t, s)
			addrs := s.addrs()
			if len(addrs) != len(tt.want) {
				t.Fatalf("got %v, want %d addresses", addrs, len(tt.want))
			}
			for i, want := range tt.want {
				for path, code := range want {
					if got := get(t, addrs[i], path); got != code {
						t.Errorf("address %d, %s: got %d, want %d", i, path, got, code)
					}
				}
			}
			if err := stop(); err != nil {
				t.Error(err)
			}
			for _, addr := range addrs {
				if c, err := net.Dial("tcp", addr.String()); err == nil {
					_ = c.Close()
					t.Errorf("%s is still open", addr)
				}
			}
		})
	}
}

func TestMonitor_refuses(t *testing.T) {
	var config net.ListenConfig
	other, err := config.Listen(t.Context(), "tcp", anyPort)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Close() }()
	taken := other.Addr().String()
	const write = `: invalid address: use :PORT or HOST:PORT, such as :8080, or 0 for none`
	tests := []struct {
		name, metrics, health, want string
		invalid                     bool
	}{
		{"only a port", "8080", "", `metrics-addr "8080"` + write, true},
		{"only a host", "", "localhost", `health-addr "localhost"` + write, true},
		{"no port", "localhost:", "", `metrics-addr "localhost:"` + write, true},
		{"a name of a port", "", ":http", `health-addr ":http"` + write, true},
		{"a port too large", ":65536", ":65536", `metrics-addr and health-addr ":65536"` + write, true},
		{"a negative port", ":-1", "", `metrics-addr ":-1"` + write, true},
		{"a URL", "http://localhost:8080", "", `metrics-addr "http://localhost:8080"` + write, true},
		{"taken", taken, "0", "metrics-addr " + taken + ": listen tcp " + taken + ": bind: address already in use: use another address, or 0 to disable it", false},
		{"the second is taken", anyPort, taken, "health-addr " + taken + ": listen tcp " + taken + ": bind: address already in use: use another address, or 0 to disable it", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s, err := Monitor(t.Context(), tt.metrics, tt.health, http.NotFoundHandler(), http.NotFoundHandler(), quiet(t))
			if err == nil {
				s.Close()
				t.Fatal("accepted")
			}
			if err.Error() != tt.want {
				t.Errorf("got  %s\nwant %s", err, tt.want)
			}
			if errors.Is(err, ErrAddress) != tt.invalid {
				t.Errorf("an invalid address: %v, want %v", !tt.invalid, tt.invalid)
			}
		})
	}
}

func TestServe_hostileRequests(t *testing.T) {
	const end = " HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
	// Only a request that waits for a limit has a short one: a loaded machine is slow.
	const short = 50 * time.Millisecond
	limit := map[string]func(*limits){
		"a header without end":      func(l *limits) { l.header = short },
		"nothing at all":            func(l *limits) { l.header = short },
		"a body that does not come": func(l *limits) { l.read = 2 * time.Second },
		"an idle connection":        func(l *limits) { l.idle = short },
	}
	tests := []struct{ name, send, want string }{
		{"as it should be", "GET /metrics" + end, "HTTP/1.1 200 OK\r\n"},
		{"HEAD", "HEAD /metrics" + end, "HTTP/1.1 200 OK\r\n"},
		{"POST", "POST /metrics" + end, "HTTP/1.1 405 Method Not Allowed\r\nAllow: GET, HEAD\r\n"},
		{"POST to a probe", "POST /healthz" + end, "HTTP/1.1 405 Method Not Allowed\r\nAllow: GET, HEAD\r\n"},
		{"DELETE", "DELETE /readyz" + end, "HTTP/1.1 405 "},
		{"a made-up method", "STEAL /metrics" + end, "HTTP/1.1 405 "},
		{"a proxy's request", "CONNECT example.org:443" + end, "HTTP/1.1 404 "},
		{"another path", "GET /../../etc/passwd" + end, "HTTP/1.1 307 "},
		{"what imports offer by themselves", "GET /debug/vars" + end, "HTTP/1.1 404 "},
		{"profiles", "GET /debug/pprof/heap" + end, "HTTP/1.1 404 "},
		{"no HTTP", "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n", "HTTP/1.1 400 "},
		{"no host", "GET /metrics HTTP/1.1\r\n\r\n", "HTTP/1.1 400 "},
		{"big headers", "GET /metrics HTTP/1.1\r\nHost: a\r\nX: " + strings.Repeat("x", 16<<10) + "\r\n\r\n", "HTTP/1.1 431 "},
		{"a header without end", "GET /metrics HTTP/1.1\r\nHost: a\r\n", ""},
		{"nothing at all", "", ""},
		{"a body that does not come", "GET /healthz HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n", "HTTP/1.1 200 OK\r\n"},
		{"an idle connection", "GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n", "HTTP/1.1 200 OK\r\n"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := listening(t, anyPort, anyPort)
			if set := limit[tt.name]; set != nil {
				set(&s.limits)
			}
			serve(t, s)
			got := send(t, s, tt.send)
			if !strings.HasPrefix(got, tt.want) || tt.want == "" && got != "" {
				t.Errorf("got %.200q, want %q", got, tt.want)
			}
			if _, body, _ := strings.Cut(got, "\r\n\r\n"); tt.name == "HEAD" && body != "" {
				t.Errorf("HEAD has a body: %.200q", body)
			}
		})
	}
}

// Many open connections block nobody: one more closes the oldest.
func TestServe_limitsConnections(t *testing.T) {
	s := listening(t, anyPort, "0")
	s.limits.conns = 2
	serve(t, s)
	const request = "GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n"
	responded := func(c net.Conn) bool {
		_, err := io.WriteString(c, request)
		line := ""
		if err == nil {
			line, err = bufio.NewReader(c).ReadString('\n')
		}
		if err == nil && line != "HTTP/1.1 200 OK\r\n" {
			t.Fatalf("got %q", line)
		}
		return err == nil
	}
	first, second := dial(t, s), dial(t, s)
	if !responded(first) || !responded(second) {
		t.Fatal("a place is not to be had")
	}
	if !responded(dial(t, s)) {
		t.Error("the third connection was not served")
	}
	if responded(first) {
		t.Error("the oldest connection was left open")
	}
	if err := second.Close(); err != nil {
		t.Fatal(err)
	}
	if third, fourth := dial(t, s), dial(t, s); !responded(fourth) || !responded(third) {
		t.Error("a connection that has its place was closed")
	}
}

// slow is a handler that responds after let, or returns when its connection is closed.
type slow struct{ entered, let, cut chan struct{} }

func (s slow) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	close(s.entered)
	select {
	case <-s.let:
		_, _ = io.WriteString(w, "late")
	case <-r.Context().Done():
		close(s.cut)
	}
}

func TestServe_stops(t *testing.T) {
	tests := []struct {
		name  string
		grace time.Duration
		let   bool
	}{
		{"with what is being answered", waitTimeout, true},
		{"without what takes too long", 50 * time.Millisecond, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			h := slow{make(chan struct{}), make(chan struct{}), make(chan struct{})}
			s, err := Monitor(t.Context(), anyPort, "0", h, http.NotFoundHandler(), quiet(t))
			if err != nil {
				t.Fatal(err)
			}
			s.limits.grace = tt.grace
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			ended := make(chan error, 1)
			go func() { ended <- s.Serve(ctx) }()
			var silent net.Conn // may still send a request
			if !tt.let {
				silent = dial(t, s)
			}
			c := dial(t, s)
			if _, err := io.WriteString(c, "GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n"); err != nil {
				t.Fatal(err)
			}
			<-h.entered
			cancel()
			if tt.let {
				close(h.let)
			}
			response, _ := io.ReadAll(c) // a closed connection is an error
			if got := strings.HasSuffix(string(response), "late"); got != tt.let {
				t.Errorf("response: %q", response)
			}
			if !tt.let {
				<-h.cut
			}
			select {
			case err := <-ended:
				if err != nil {
					t.Error(err)
				}
			case <-time.After(waitTimeout):
				t.Fatal("Serve does not end")
			}
			if silent == nil {
				return
			}
			if _, err := silent.Read(make([]byte, 1)); err == nil {
				t.Error("an idle connection is served")
			}
		})
	}
}

// A server that can no longer accept names its setting.
func TestServe_namesTheFailedListener(t *testing.T) {
	s := listening(t, anyPort, "0")
	s.Close()
	err := s.Serve(t.Context())
	if err == nil || !strings.HasPrefix(err.Error(), "metrics-addr: ") || !errors.Is(err, net.ErrClosed) {
		t.Errorf("got %v", err)
	}
}

func TestErrorLog_isThrottled(t *testing.T) {
	var out strings.Builder
	log := New(slog.New(slog.NewTextHandler(&out, nil))).server(nil).ErrorLog
	for range 1000 {
		log.Print("TLS handshake error")
	}
	if n := strings.Count(out.String(), "\n"); n == 0 || n > 100 {
		t.Errorf("logged %d lines", n)
	}
}

func TestAddTLS_acceptsNoPlainText(t *testing.T) {
	plain := httptest.NewUnstartedServer(nil)

	s := New(slog.New(slog.DiscardHandler))
	s.AddTLS("listen", plain.Listener, new(tls.Config), nil)

	plain.Listener = s.endpoints[0].listener
	plain.Start()
	defer plain.Close()

	request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, plain.URL, nil)

	res, err := plain.Client().Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = res.Body.Close() }()

	if res.StatusCode != http.StatusBadRequest {
		t.Errorf("got %s", res.Status)
	}
}
