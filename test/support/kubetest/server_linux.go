package kubetest

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

//go:embed audit.yaml
var auditPolicy []byte

// Options configures a Server. The zero value suits most tests.
type Options struct {
	EtcdArgs []string // additional arguments
	APIArgs  []string
}

// Server is an etcd and a kube-apiserver on loopback, with RBAC. There are no
// controllers and no kubelet: nothing creates default ServiceAccounts, collects garbage
// or runs pods.
type Server struct {
	URL  string
	Etcd *Daemon
	API  *Daemon

	dir  string
	etcd string // URL
	ca   authority
}

// Start starts a dedicated server for the duration of t.
func Start(t testing.TB, o Options) *Server {
	t.Helper()
	parts.Need(t, "etcd", "kube-apiserver", "kubectl")

	s, err := start(t.Context(), t.TempDir(), o)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(s.stop)
	return s
}

// shared is the server for all tests of a package.
var shared struct {
	sync.Mutex
	allowed bool // set by Main
	tried   bool
	dir     string
	server  *Server
	err     error
}

// Main runs a package's tests from TestMain, and stops the server that Shared started.
func Main(m *testing.M) {
	// The default handlers rate-limit errors against the real clock, which makes the first
	// error in a synctest bubble sleep for decades.
	utilruntime.ErrorHandlers = nil
	shared.allowed = true
	m.Run()

	if shared.server != nil {
		shared.server.stop()
	}
	if shared.dir != "" {
		_ = os.RemoveAll(shared.dir)
	}
}

// Shared returns a server for all tests of a package, whose TestMain must call Main.
// The first call starts it.
func Shared(t testing.TB) *Server {
	t.Helper()
	parts.Need(t, "etcd", "kube-apiserver", "kubectl")

	shared.Lock()
	defer shared.Unlock()

	if !shared.allowed {
		t.Fatal("kubetest.Shared: call kubetest.Main from TestMain, so that the server ends with the tests")
	}

	if !shared.tried {
		shared.tried = true
		shared.dir, shared.err = os.MkdirTemp("", "kubetest-")
		if shared.err == nil {
			shared.server, shared.err = start(t.Context(), shared.dir, Options{})
		}
	}

	if shared.err != nil {
		t.Fatal(shared.err)
	}

	return shared.server
}

func start(ctx context.Context, dir string, o Options) (*Server, error) {
	s, err := newServer(dir, o)
	if err != nil {
		return nil, err
	}

	for _, d := range []*Daemon{s.Etcd, s.API} {
		if err := d.Start(ctx); err != nil {
			s.stop()
			return nil, err
		}
	}

	return s, nil
}

// newServer configures a server without starting it.
func newServer(dir string, o Options) (*Server, error) {
	s := &Server{dir: dir}
	var err error

	s.ca, err = newAuthority(dir)
	if err != nil {
		return nil, fmt.Errorf("make certificates: %w", err)
	}

	if err := os.WriteFile(s.path("audit.yaml"), auditPolicy, 0o600); err != nil {
		return nil, err
	}

	ports, err := FreePorts(3)
	if err != nil {
		return nil, err
	}

	s.etcd = fmt.Sprintf("http://127.0.0.1:%d", ports[0])
	peer := fmt.Sprintf("http://127.0.0.1:%d", ports[1])
	s.URL = fmt.Sprintf("https://127.0.0.1:%d", ports[2])

	s.Etcd = s.etcdDaemon(peer, o.EtcdArgs)
	s.API = s.apiDaemon(ports[2], o.APIArgs)

	return s, nil
}

// etcdDaemon configures a single member. peer is its URL for other members.
func (s *Server) etcdDaemon(peer string, args []string) *Daemon {
	return &Daemon{
		argv: append([]string{
			parts.Path("etcd"),
			"--data-dir=" + s.path("etcd"),
			"--listen-client-urls=" + s.etcd,
			"--advertise-client-urls=" + s.etcd,
			"--listen-peer-urls=" + peer,
			"--initial-advertise-peer-urls=" + peer,
			"--initial-cluster=default=" + peer,
		}, args...),
		log:   s.path("etcd.log"),
		ready: func(ctx context.Context) error { return get(ctx, http.DefaultClient, s.etcd+"/health") },
	}
}

func (s *Server) apiDaemon(port int, args []string) *Daemon {
	return &Daemon{
		argv: append([]string{
			parts.Path("kube-apiserver"),
			"--etcd-servers=" + s.etcd,
			"--bind-address=127.0.0.1",
			fmt.Sprintf("--secure-port=%d", port),
			"--tls-cert-file=" + s.path("server.crt"),
			"--tls-private-key-file=" + s.path("server.key"),
			"--client-ca-file=" + s.path("ca.crt"),
			"--service-account-issuer=https://kubernetes.default.svc",
			"--service-account-key-file=" + s.path("ca.key"),
			"--service-account-signing-key-file=" + s.path("ca.key"),
			"--service-cluster-ip-range=10.0.0.0/24",
			"--endpoint-reconciler-type=none",
			"--authorization-mode=Node,RBAC",
			"--allow-privileged", // for a DaemonSet with hostPID
			"--audit-policy-file=" + s.path("audit.yaml"),
			"--audit-log-path=" + s.AuditLog(),
			"--audit-log-maxsize=100000",
		}, args...),
		log: s.path("kube-apiserver.log"),
		ready: func(ctx context.Context) error {
			client, err := rest.HTTPClientFor(s.Admin())
			if err != nil {
				return err
			}
			defer client.CloseIdleConnections()

			return get(ctx, client, s.URL+"/readyz")
		},
	}
}

func (s *Server) stop() {
	s.API.Stop()
	s.Etcd.Stop()
}

func (s *Server) path(name string) string { return filepath.Join(s.dir, name) }

// Daemon is a control plane process.
type Daemon struct {
	argv  []string
	log   string
	ready func(ctx context.Context) error

	process *machine.Process // nil if it is not running
}

// Stop kills the process, as a power failure would. Data that it has acknowledged
// survives. A second call does nothing.
func (d *Daemon) Stop() {
	if d.process != nil {
		d.process.Kill()
		d.process = nil
	}
}

// Start starts the process at its previous address and waits until it is ready. The
// error includes the end of its log.
func (d *Daemon) Start(ctx context.Context) error {
	if d.process != nil {
		return nil
	}

	log, err := os.OpenFile(d.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()

	cmd := exec.Command(d.argv[0], d.argv[1:]...)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.Dir = filepath.Dir(d.log)

	p, err := machine.Start(cmd)
	if err != nil {
		return fmt.Errorf("start %s: %w", filepath.Base(d.argv[0]), err)
	}

	d.process = p

	ctx, cancel := context.WithTimeout(ctx, 2*await.Timeout())
	defer cancel()

	if err := d.await(ctx); err != nil {
		d.Stop()
		return fmt.Errorf("start %s: %w\n%s", filepath.Base(d.argv[0]), err, tail(d.log))
	}

	return nil
}

func (d *Daemon) await(ctx context.Context) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()

	for {
		err := d.ready(ctx)
		if err == nil {
			return nil
		}

		select {
		case <-d.process.Exited():
			return fmt.Errorf("it exited: %w", d.process.Wait())
		case <-ctx.Done():
			return fmt.Errorf("it did not become ready: %w", err)
		case <-tick.C:
		}
	}
}

// get returns an error unless the response is 200.
func get(ctx context.Context, client *http.Client, url string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}

	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()

	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s returned %s", url, resp.Status)
	}

	return nil
}

// tail returns the end of a log.
func tail(name string) []byte {
	text, _ := os.ReadFile(name)
	return text[max(0, len(text)-4000):]
}

// FreePorts returns ports below those that the kernel gives to clients, so that they
// stay free while a daemon is stopped.
func FreePorts(n int) ([]int, error) {
	var ports []int
	for range 1000 {
		port := 12000 + rand.IntN(16000)
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			continue
		}
		defer func() { _ = l.Close() }() // closed together, so that the ports differ

		ports = append(ports, port)
		if len(ports) == n {
			return ports, nil
		}
	}

	return nil, errors.New("no port of 127.0.0.1 is free")
}
