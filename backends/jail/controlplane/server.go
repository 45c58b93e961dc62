package controlplane

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type server struct {
	env      plugin.Env
	settings settings
	config   cluster.Config
	db       store.Store
	ca       pki.Credentials
	serving  atomic.Pointer[pki.Credentials]
	term     atomic.Pointer[term] // nil unless leading
	health   daemon.Health
	metrics  http.Handler
	requests *prometheus.HistogramVec
	resigned time.Time // when this process last resigned; only used by the goroutine that leads
}

func run(ctx context.Context, env plugin.Env, set settings) error {
	config, err := set.config()
	if err != nil {
		return report.Invalid(err)
	}

	set.StateDir, err = filepath.Abs(set.StateDir)
	if err != nil {
		return err
	}

	db, err := set.open()
	if err != nil {
		return err
	}
	defer db.Close() //nolint:errcheck // commits are durable

	s := &server{env: env, settings: set, config: config}

	return s.serve(ctx, db)
}

func (s *server) serve(ctx context.Context, db store.Store) error {
	if err := s.loadCA(ctx, db); err != nil {
		return err
	}

	key, err := s.settings.loadSecretKey(ctx)
	if err != nil {
		return err
	}

	s.config.SecretKey = key
	s.db = db

	set := &s.settings
	s.metrics = daemon.MetricsHandler(s.registry(), s.env.Log)

	web, err := daemon.Monitor(ctx, set.MetricsAddr, set.HealthAddr, s.metrics, s.health.Handler(s.env.Now), s.env.Log)
	if err != nil {
		return err
	}

	if err := web.SetMaxConnections(set.MaxConnections); err != nil {
		web.Close()
		return err
	}

	listener, err := net.Listen("tcp", set.Addr)
	if err != nil {
		web.Close()
		return fmt.Errorf("addr: %w", err)
	}

	if len(set.Advertise) == 0 {
		set.Advertise = []string{reachableAddress(listener)}
	}

	web.AddTLS("addr", listener, pki.ServerTLS(s.credentials), s.handler())
	s.serveExports(web)
	s.health.SetReady(false, errors.New("this control plane is not the leader"))

	return web.Run(ctx, func(ctx context.Context) error {
		var chores sync.WaitGroup
		defer chores.Wait()

		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		chores.Go(func() { s.keepOperatorValid(ctx) })

		return s.campaign(ctx, db)
	})
}

// reachableAddress returns the address at which other hosts can reach a listener. If the listener is bound to all
// addresses, it uses the host's name.
func reachableAddress(listener net.Listener) string {
	name, port, _ := net.SplitHostPort(listener.Addr().String())
	if net.ParseIP(name).IsUnspecified() {
		name, _ = os.Hostname()
	}

	return net.JoinHostPort(name, port)
}

func (s *server) contextFile() string {
	return filepath.Join(s.settings.StateDir, OperatorFile)
}

// loadCA loads the CA from the store, and creates the CA on the first start. If the operator's context file exists,
// this is not the first start, so an empty store is an error.
func (s *server) loadCA(ctx context.Context, db store.Store) error {
	// First check that no newer Keel wrote the store. That version may keep its CA under another key, and we must not
	// add a second CA to its store.
	for _, key := range []string{state.MetaKey, state.RestoringKey} {
		if _, err := initRecord(ctx, db, key, nil); err != nil {
			return err
		}
	}

	var initial []byte
	if _, err := os.Stat(s.contextFile()); errors.Is(err, fs.ErrNotExist) {
		ca, err := pki.NewCA(s.env.Now())
		if err != nil {
			return err
		}

		initial = state.Encode(ca)
	}

	records, err := initRecord(ctx, db, state.CAKey, initial)
	if err != nil {
		return err
	}

	if records.CA.Key == nil {
		return fmt.Errorf("the store is empty, but %s belongs to an existing cluster: "+
			"check the store settings, run keel cluster restore or import, or remove that file to create a new cluster",
			s.contextFile())
	}

	s.ca = records.CA

	return nil
}

// initRecord calls [store.Store.Init], and decodes the result. The returned Records are empty if the key is missing.
func initRecord(ctx context.Context, db store.Store, key string, initial []byte) (*state.Records, error) {
	data, err := db.Init(ctx, key, initial)
	if err != nil || data == nil {
		return new(state.Records), err
	}

	records, err := state.Decode(map[string][]byte{key: data})
	if err != nil {
		return nil, report.Invalid(err)
	}

	return records, nil
}

// credentials returns the server's certificate, and renews it when due.
func (s *server) credentials() pki.Credentials {
	if current := s.serving.Load(); current != nil && !current.Due(s.env.Now()) {
		return *current
	}

	issued, err := s.ca.Issue(clusterapi.RoleControlPlane, clusterapi.ServerName, s.env.Now())
	if err != nil {
		s.env.Log.Error("cannot issue the server certificate", "err", err)
	}

	s.serving.Store(&issued)

	return issued
}
