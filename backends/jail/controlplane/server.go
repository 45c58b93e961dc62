package controlplane

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/clusterclient"
	"github.com/tlspu/keel/backends/jail/controlplane/scheduler"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

const caKey = "ca"

type server struct {
	env      plugin.Env
	settings settings
	config   scheduler.Config
	ca       pki.Credentials
	serving  atomic.Pointer[pki.Credentials]
	term     atomic.Pointer[term] // nil unless leading
	health   daemon.Health
	metrics  http.Handler
	requests *prometheus.HistogramVec
}

func run(ctx context.Context, env plugin.Env, set settings) error {
	config, err := set.config()
	if err != nil {
		return report.Invalid(err)
	}
	if set.StateDir, err = filepath.Abs(set.StateDir); err != nil {
		return err
	}
	db, err := set.open()
	if err != nil {
		return err
	}
	defer db.Close() //nolint:errcheck // commits are durable
	return (&server{env: env, settings: set, config: config}).serve(ctx, db)
}

func (s *server) serve(ctx context.Context, db store.Store) error {
	if err := s.loadCA(ctx, db); err != nil {
		return err
	}
	set, log := &s.settings, s.env.Log
	s.metrics = daemon.MetricsHandler(s.registry(), log)
	web, err := daemon.Monitor(ctx, set.MetricsAddr, set.HealthAddr, s.metrics, s.health.Handler(s.env.Now), log)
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
		name, port, _ := net.SplitHostPort(listener.Addr().String())
		if net.ParseIP(name).IsUnspecified() {
			name, _ = os.Hostname()
		}
		set.Advertise = []string{net.JoinHostPort(name, port)}
	}
	web.AddTLS("addr", listener, pki.ServerTLS(s.credentials), s.handler())
	s.health.SetReady(false, errors.New("not the leader"))
	return web.Run(ctx, func(ctx context.Context) error { return s.campaign(ctx, db) })
}

func (s *server) contextFile() string { return filepath.Join(s.settings.StateDir, "operator.json") }

// loadCA creates the CA on the first start. An operator context shows that there was an earlier one.
func (s *server) loadCA(ctx context.Context, db store.Store) error {
	ca, err := pki.NewCA(s.env.Now())
	if err != nil {
		return err
	}
	data, _ := json.Marshal(ca) // plain data
	if _, err := os.Stat(s.contextFile()); !errors.Is(err, fs.ErrNotExist) {
		data = nil
	}
	if data, err = db.Init(ctx, caKey, data); err != nil {
		return err
	}
	if data == nil {
		return fmt.Errorf("the store is empty, but %s belongs to an existing cluster: check the store settings, run keel cluster restore, or remove that file to create a new cluster", s.contextFile())
	}
	return json.Unmarshal(data, &s.ca)
}

// credentials returns the server's certificate, and renews it when due.
func (s *server) credentials() pki.Credentials {
	if c := s.serving.Load(); c != nil && !c.Due(s.env.Now()) {
		return *c
	}
	c, err := s.ca.Issue(clusterapi.RoleControlPlane, clusterapi.ServerName, s.env.Now())
	if err != nil {
		s.env.Log.Error("cannot issue the server certificate", "err", err)
	}
	s.serving.Store(&c)
	return c
}

// campaign leads whenever possible. It only returns errors that need an operator.
func (s *server) campaign(ctx context.Context, db store.Store) error {
	for {
		s.health.Heartbeat(s.env.Now(), math.MaxInt64) // a standby may wait forever
		err := db.Lead(ctx, s.lead)
		if ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, store.ErrCorrupt) || errors.As(err, new(*report.ExitError)) {
			return err
		}
		s.env.Log.Error("not leading", "err", err)
		s.health.SetReady(false, fmt.Errorf("not the leader; last error: %w", err))
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Second):
		}
	}
}

func (s *server) lead(ctx context.Context, records map[string][]byte, commit store.Commit) error {
	if records[restoringKey] != nil {
		return report.Invalid(errors.New("a restore was interrupted: run keel cluster restore again"))
	}
	// etcd can lose its data, or get that of another cluster, while this process runs.
	if ca := new(pki.Credentials); json.Unmarshal(records[caKey], ca) != nil || !bytes.Equal(ca.CA, s.ca.CA) {
		return errors.New("the store no longer holds this cluster: check the store, or run keel cluster restore")
	}
	cluster, err := scheduler.Load(s.config, rand.Text(), records)
	if err != nil {
		return report.Invalid(err)
	}
	t := &term{cluster: cluster, commit: commit, records: records, wake: make(chan struct{}, 1)}
	t.ctx, t.cancel = context.WithCancelCause(ctx)
	defer t.cancel(nil)
	if err := t.flush(cluster.Revision()); err != nil {
		return err
	}
	s.term.Store(t)
	defer s.term.Store(nil)
	if err := s.bootstrap(t); err != nil {
		return err
	}
	s.health.SetReady(true, nil)
	s.env.Log.Info("leading")
	// Counting ticks means that a pause of this process does not make nodes look dead.
	interval := min(s.config.HeartbeatInterval/4, time.Second)
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		s.health.Heartbeat(s.env.Now(), 5*time.Minute)
		select {
		case <-t.ctx.Done():
			return context.Cause(t.ctx)
		case <-ticker.C:
			t.reconcile(interval)
		case <-t.wake:
			t.reconcile(0)
			<-time.After(cluster.Pause()) // a burst of requests shares the next pass
		}
	}
}

// bootstrap creates the operator context if it is missing, and a join token for an empty cluster.
func (s *server) bootstrap(t *term) error {
	path := s.contextFile()
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	name, empty := "admin-"+strings.ToLower(rand.Text()[:8]), false
	credentials, err := s.ca.Issue(clusterapi.RoleOperator, name, s.env.Now())
	if err != nil {
		return err
	}
	if err := t.flush(t.peek(func(c *scheduler.Cluster) {
		empty = len(c.Nodes()) == 0
		c.SetIdentity(clusterapi.Identity{Name: name, Role: clusterapi.RoleOperator, Key: pki.Fingerprint(credentials.PublicKey())})
	})); err != nil {
		return err
	}
	if err := (clusterclient.Context{Name: name, Servers: s.settings.Advertise, Credentials: credentials}).Save(t.ctx, path); err != nil {
		return err
	}
	_, _ = fmt.Fprintf(s.env.Out, "To manage the cluster:\n  export KEEL_CONTEXT=%s\n", path)
	if !empty {
		return nil
	}
	token, err := s.newToken(t, name, clusterapi.TokenRequest{Role: clusterapi.RoleNode, TTL: time.Hour})
	if err == nil {
		_, _ = fmt.Fprintf(s.env.Out, "To add one host within an hour:\n  keel jail-agent --join %s --token %s\n", strings.Join(s.settings.Advertise, ","), token)
	}
	return err
}

func (s *server) newToken(t *term, creator string, r clusterapi.TokenRequest) (string, error) {
	secret := rand.Text()
	return pki.Fingerprint(s.ca.CA) + "." + secret, t.do(func(c *scheduler.Cluster) error { return c.AddToken(secret, creator, r, s.env.Now()) })
}

func (s *server) registry() *prometheus.Registry {
	s.requests = prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "keel_cluster_request_duration_seconds", Help: "Duration of API requests.",
	}, []string{"route", "code"})
	leader := prometheus.NewDesc("keel_cluster_leader", "Whether this control plane leads.", nil, nil)
	nodes := prometheus.NewDesc("keel_cluster_nodes", "Nodes by status.", []string{"status"}, nil)
	jails := prometheus.NewDesc("keel_cluster_jails", "Jails by readiness.", []string{"ready"}, nil)
	return daemon.NewRegistry(s.requests, prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		gauge := func(desc *prometheus.Desc, value int, labels ...string) {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labels...)
		}
		t := s.term.Load()
		if t == nil {
			gauge(leader, 0)
			return
		}
		gauge(leader, 1)
		t.peek(func(c *scheduler.Cluster) {
			byStatus, byReadiness := c.Counts()
			for _, status := range []string{clusterapi.Alive, clusterapi.Dead, clusterapi.Unknown, clusterapi.Held} {
				gauge(nodes, byStatus[status], status)
			}
			gauge(jails, byReadiness[true], "true")
			gauge(jails, byReadiness[false], "false")
		})
	}))
}
