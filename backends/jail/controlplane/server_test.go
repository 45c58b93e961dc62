package controlplane

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/must"
)

type fixture struct {
	*server
	store.Store
	testing.TB
	operator *clusterclient.Client
	full     atomic.Bool  // commits fail
	log      string       // the path of the server's log
	skew     atomic.Int64 // of the server's clock
}

func (f *fixture) Lead(ctx context.Context, lead func(context.Context, map[string][]byte, store.Commit) error) error {
	return f.Store.Lead(ctx, func(ctx context.Context, records map[string][]byte, commit store.Commit) error {
		return lead(ctx, records, func(ctx context.Context, writes []store.Write) error {
			if f.full.Load() {
				return errors.New("no space left on device")
			}
			return commit(ctx, writes)
		})
	})
}

func start(t testing.TB, edits ...func(*settings)) *fixture {
	f := newFixture(t, edits...)
	f.start()

	return f
}

// newFixture opens the store of a control plane that does not run yet.
func newFixture(t testing.TB, edits ...func(*settings)) *fixture {
	set := defaultSettings()
	set.StateDir, set.Addr, set.MetricsAddr, set.HealthAddr, set.ClusterCIDR, set.NodeTimeout = t.TempDir(), "127.0.0.1:0", "0", "0", "10.0.0.0/8", time.Hour
	set.HeartbeatInterval = 40 * time.Millisecond
	for _, edit := range edits {
		edit(&set)
	}
	f := &fixture{TB: t, Store: must.Get(set.open())}
	f.log = t.TempDir() + "/log"
	log := must.Get(os.Create(f.log))
	now := func() time.Time { return time.Now().Add(time.Duration(f.skew.Load())) }
	f.server = &server{env: plugin.Env{Out: io.Discard, Log: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug})), Now: now}, settings: set, config: must.Get(set.config())}
	t.Cleanup(func() { must.Do(log.Close()) })
	return f
}

func (f *fixture) start() {
	done := make(chan error, 1)
	go func() { done <- f.serve(f.Context(), f) }()
	f.Cleanup(func() { must.Do(errors.Join(<-done, f.Close())) })
	f.eventually(f.health.Ready)
	f.operator = f.client(must.Get(clusterclient.Load(f.contextFile())).Credentials)
}

func (f *fixture) eventually(check func() error) {
	f.Helper()
	for deadline := time.Now().Add(time.Minute); check() != nil; <-time.After(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			f.Fatal(check())
		}
	}
}

func (f *fixture) client(c pki.Credentials) *clusterclient.Client {
	client := clusterclient.New(clusterclient.Context{Servers: f.settings.Advertise, Credentials: c}, f.settings.StateDir+"/renewed", time.Minute)
	f.Cleanup(client.Close)
	return client
}

var nodeAddress = netip.MustParseAddrPort("127.0.0.1:1")

func (f *fixture) enrol(role, name string) pki.Credentials {
	token := must.Get(f.newToken(f.term.Load(), "", clusterapi.TokenRequest{Role: role, TTL: time.Hour}))
	address := map[string]netip.AddrPort{clusterapi.RoleNode: nodeAddress}[role]
	return must.Get(clusterclient.Join(f.Context(), f.settings.StateDir+"/"+name, f.settings.Advertise, token, name, clusterapi.NodeInfo{Address: address})).Credentials
}

func TestRoutes_enforceRoles(t *testing.T) {
	f := start(t)
	operator, revoked := f.enrol("operator", "alice"), f.enrol("operator", "mallory")
	must.Do(f.operator.Call(t.Context(), jailapi.Revoke, "mallory", nil, new(any)))
	expired, foreign := operator, operator
	expired.Certificate = must.Get(f.ca.Sign(operator.PublicKey(), "operator", "alice", time.Now().Add(-2*pki.Lifetime)))
	foreign.Certificate = must.Get(must.Get(pki.NewCA(time.Now())).Sign(operator.PublicKey(), "operator", "alice", time.Now()))
	const common = `POST /join|POST /renew|/`
	for _, tt := range []struct {
		name        string
		credentials pki.Credentials
		allowed     string
	}{
		{"missing", pki.Credentials{CAs: operator.CAs}, `POST /join`},
		{"revoked", revoked, `POST /join`},
		{"another key", must.Get(f.ca.Issue("operator", "alice", time.Now())), `POST /join`},
		{"expired", expired, ``},
		{"foreign", foreign, ``},
		{"the node", f.enrol("node", "x"), common + `|.*/(heartbeat|lease)`},
		{"another node", f.enrol("node", "y"), common},
		{"viewer", f.enrol("viewer", "bob"), common + `|GET /(events|moves|health)|GET .*/(revisions|snapshots|move)|GET (/nodes/{node})?/(nodes|services|ingresses|jails|secrets|volumes|images|usage)(/{name})?`},
		{"operator", operator, common + `|GET .*|(PUT|DELETE) .*/({name}|archive|snapshots|move)|POST .*(diff|cordon|drain|approve|labels|revoke|tokens|undo|restart|stop|start|scale|check|pull|lock|signal|exec|snapshots|backups|restore|verify|find|recover|promote|lost|move)`},
	} {
		client := f.client(tt.credentials)
		for pattern := range f.routes(jailapi.Endpoints()) {
			method, path := jailapi.Expand(strings.ReplaceAll(pattern, "{node}", "x"), "x")
			if pattern == "/" {
				method, path = "GET", "/unknown"
			}
			res, err := client.Do(t.Context(), method, path, nil)
			got := err == nil && res.StatusCode != http.StatusUnauthorized && res.StatusCode != http.StatusForbidden
			if got {
				_ = res.Body.Close() // that of a lock never ends
			} else if err == nil {
				err = clusterclient.ReadError(res)
			}

			want := regexp.MustCompile("^(" + tt.allowed + ")$").MatchString(pattern)
			if pattern == jailapi.GetNeededImages {
				want = tt.name == "the node"
			}

			if got != want {
				t.Errorf("%s: %s: allowed = %t (%v)", tt.name, pattern, got, err)
			}
		}
	}
}

func TestCertificates(t *testing.T) {
	f := start(t)
	if _, err := clusterclient.Join(t.Context(), t.TempDir()+"/c", f.settings.Advertise, "0000.secret", "a", clusterapi.NodeInfo{Address: nodeAddress}); !strings.Contains(fmt.Sprint(err), "does not match the token") {
		t.Errorf("joining with another CA's token: %v", err)
	}
	old := f.enrol("node", "x")
	old.Certificate = must.Get(f.ca.Sign(old.PublicKey(), "node", "x", time.Now().Add(-pki.Lifetime/2)))
	node := f.client(old)
	must.Do(node.Renew(t.Context(), time.Now()))
	if must.Get(clusterclient.Load(f.settings.StateDir + "/renewed")).Due(time.Now()) {
		t.Error("the certificate was not renewed")
	}
	beat := func() error {
		return node.Call(t.Context(), jailapi.PostHeartbeat, "x", clusterapi.Heartbeat{Address: nodeAddress}, new(any))
	}
	must.Do(beat())
	if f.skew.Store(int64(2 * pki.Lifetime)); !strings.Contains(fmt.Sprint(beat()), "expired") {
		t.Error("an open connection outlived its certificate")
	}
	f.skew.Store(0)
	must.Do(beat())
}

func jailDoc(name, password string) apijail.Jail {
	return apijail.Jail{APIVersion: apijail.APIVersion, Kind: apijail.Kind, Metadata: apijail.Metadata{Name: name}, Spec: apijail.Spec{
		Image: "base/app", Command: []string{"/app"}, Resources: apijail.Resources{CPU: "1", Memory: "1G"}, RestartPolicy: apijail.Always,
		Env: []apijail.EnvVar{{Name: "PASSWORD", Value: password, Sensitive: true}},
	}}
}

func TestFullDisk_keepsExactlyTheAcknowledgedWrites(t *testing.T) {
	f := start(t)
	put := func(name string) error {
		return f.operator.Call(t.Context(), jailapi.PutJail, name, jailDoc(name, ""), new(any))
	}
	var writers sync.WaitGroup
	for i := range 20 {
		writers.Go(func() { must.Do(put(fmt.Sprint("app", i))) })
	}
	writers.Wait()
	f.full.Store(true)
	if err := put("lost"); !strings.Contains(fmt.Sprint(err), "no space left") {
		t.Errorf("got %v", err)
	}
	f.full.Store(false)
	var jails []jailapi.JailStatus
	f.eventually(func() error { return f.operator.Call(t.Context(), jailapi.GetJails, "", nil, &jails) })
	if len(jails) != 20 {
		t.Errorf("got %d jails", len(jails))
	}
}

func TestSensitiveValues_areWithheld(t *testing.T) {
	f := start(t)
	for i, pattern := range []string{jailapi.PutJail, jailapi.GetJail, jailapi.GetJails, jailapi.DiffJail} {
		var body json.RawMessage
		must.Do(f.operator.Call(t.Context(), pattern, "app", jailDoc("app", fmt.Sprint("hunter", i)), &body))
		if text := string(body); strings.Contains(text, "hunter") || strings.Contains(text, "different") != (pattern == jailapi.DiffJail) {
			t.Errorf("%s: %s", pattern, text)
		}
	}
}
