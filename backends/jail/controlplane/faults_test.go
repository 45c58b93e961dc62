package controlplane

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

func (f *fixture) put(name string) error {
	return f.operator.Call(f.Context(), jailapi.PutJail, name, jailDoc(name, ""), new(any))
}

func (f *fixture) jails() (all []jailapi.JailStatus) {
	f.eventually(func() error { return f.operator.Call(f.Context(), jailapi.GetJails, "", nil, &all) })
	return all
}

// addNode returns the heartbeat of a live node x, which responds with its number of jails.
func (f *fixture) addNode() (beat func() int) {
	client := f.client(f.enrol("node", "x"))
	beat = func() int {
		u := clusterapi.Update{Assignments: new(clusterapi.Assignments)}
		r := &clusterapi.Report{Images: []string{"base/app"}, Capacity: clusterapi.Resources{CPU: 1600, Memory: 16 << 30}}
		must.Do(client.Call(f.Context(), jailapi.PostHeartbeat, "x", clusterapi.Heartbeat{Capability: 1, Address: nodeAddress, Report: r}, &u))
		return len(u.Assignments.Jails)
	}
	beat()
	f.eventually(func() error { return f.metric(`keel_cluster_nodes{status="Alive"} 1`) })
	return beat
}

func (f *fixture) metric(line string) error {
	w := httptest.NewRecorder()
	f.metrics.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	if !strings.Contains(w.Body.String(), line+"\n") {
		return fmt.Errorf("the metrics lack %s", line)
	}
	return nil
}

func TestOutput_hasNoTokenUnlessItIsATerminal(t *testing.T) {
	f := newFixture(t)
	path := t.TempDir() + "/messages"

	out := must.Get(os.Create(path))
	t.Cleanup(func() { must.Do(out.Close()) })

	f.env.Out = out
	f.start()

	var text string

	f.eventually(func() error {
		text = string(must.Get(os.ReadFile(path)))
		if !strings.Contains(text, "--token") {
			return errors.New("there is no advice on joining")
		}

		return nil
	})

	if !strings.HasSuffix(text, "--token TOKEN\n") {
		t.Errorf("got %s", text)
	}
}

func TestMetrics(t *testing.T) {
	f := start(t)
	must.Do(f.put("app"))
	for _, line := range []string{
		`keel_cluster_leader 1`, `keel_cluster_jails{ready="false"} 1`, `keel_cluster_request_duration_seconds_count{code="202",route="PUT /jails/{name}"} 1`,
	} {
		f.eventually(func() error { return f.metric(line) })
	}
	f.full.Store(true)
	_ = f.put("lost")
	f.eventually(func() error { return f.metric("keel_cluster_leader 0") })
}

func TestHeartbeat_waitsForNothingAndRevealsOnlyDurableState(t *testing.T) {
	f := start(t)
	beat, term := f.addNode(), f.term.Load()
	term.commitMu.Lock()
	term.peek(func(c *cluster.Cluster) {
		must.Get(c.Jails().Apply(new(jailDoc("app", "")), clusterapi.Image{}, "x", false))
		beat()
	})
	for began := time.Now(); time.Since(began) < 5*f.config.Timing.Interval && !t.Failed(); {
		if beat() != 0 {
			t.Error("the node got a placement before it was committed")
		}
	}
	term.commitMu.Unlock()
	f.eventually(func() error {
		if beat() == 0 {
			return errors.New("the placement was not delivered")
		}
		return nil
	})
}

func TestClockJump_leavesNodesAlive(t *testing.T) {
	f := start(t)
	beat := f.addNode()
	for i, jump := range []time.Duration{20 * 24 * time.Hour, -20 * 24 * time.Hour} {
		f.skew.Store(int64(jump))
		f.term.Load().peek(func(c *cluster.Cluster) { c.Tick(0) })
		must.Do(f.put(fmt.Sprint("app", i)))
		if j := f.jails()[i]; j.Node != "x" {
			t.Errorf("after a jump of %s: %s", jump, j.Message)
		}
		beat()
	}
}

func TestConnectionFlood_keepsNodesConnected(t *testing.T) {
	f := start(t, func(s *settings) { s.MaxConnections = 8 })
	address := f.settings.Advertise[0]
	node := must.Get(tls.Dial("tcp", address, f.enrol("node", "x").ClientTLS(clusterapi.RoleControlPlane, clusterapi.ServerName)))
	renew := func() {
		must.Get(io.WriteString(node, "POST /renew HTTP/1.1\r\nHost: api\r\n\r\n"))
		must.Do(must.Get(http.ReadResponse(bufio.NewReader(node), nil)).Body.Close())
	}
	renew()
	var flood []net.Conn
	for range 40 {
		flood = append(flood, must.Get(net.Dial("tcp", address)))
	}
	must.Do(flood[20].SetDeadline(time.Now().Add(4 * time.Second))) // before the handshake times out
	must.Get(io.ReadAll(flood[20]))
	renew()
	must.Do(f.put("app"))
	for _, conn := range append(flood, node) {
		_ = conn.Close()
	}
}

func TestBackup_movesBetweenStores(t *testing.T) {
	etcd := storeSettings{StateDir: t.TempDir(), Store: "etcd", EtcdPrefix: "/keel", EtcdEndpoints: []string{parts.StartEtcd(t)}}
	f := start(t)
	user, path := f.enrol("operator", "alice"), t.TempDir()+"/snapshot"
	for i := range 130 { // more than one etcd transaction
		must.Do(f.put(fmt.Sprint("app", i)))
	}
	for _, to := range []storeSettings{etcd, {StateDir: t.TempDir(), Store: "bolt"}} {
		must.Do(os.WriteFile(path, must.Get(f.settings.fetchExport(t.Context())), 0o600))
		env := plugin.Env{Now: time.Now, Args: []string{path}, Out: io.Discard}
		must.Do(importStore(t.Context(), env, to))
		if err := importStore(t.Context(), env, to); !strings.Contains(fmt.Sprint(err), "not empty") {
			t.Errorf("restoring twice into %s: %v", to.Store, err)
		}
		f = start(t, func(s *settings) { s.storeSettings = to })
		node := f.client(f.enrol("node", to.Store))
		f.eventually(func() error {
			var u clusterapi.Update
			err := node.Call(t.Context(), jailapi.PostHeartbeat, to.Store, clusterapi.Heartbeat{Address: nodeAddress, Report: new(clusterapi.Report)}, &u)
			if err == nil && !slices.Equal(u.Servers, f.settings.Advertise) {
				err = fmt.Errorf("the node learns the control planes %v", u.Servers)
			}
			return err
		})
		if f.operator = f.client(user); len(f.jails()) != 130 {
			t.Errorf("%s has %d jails", to.Store, len(f.jails()))
		}
	}
}

func TestLostStore_doesNotBecomeANewCluster(t *testing.T) {
	f := start(t)
	set := f.settings
	set.StateDir = t.TempDir()
	must.Do(os.Link(f.settings.StateDir+"/operator.json", set.StateDir+"/operator.json"))
	must.Do(os.WriteFile(set.StateDir+"/cluster.db", nil, 0o600))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if err := run(ctx, f.env, set); !strings.Contains(fmt.Sprint(err), "the store is empty") {
		t.Fatalf("got %v", err)
	}
	path := t.TempDir() + "/snapshot"
	must.Do(os.WriteFile(path, must.Get(f.settings.fetchExport(t.Context())), 0o600))
	must.Do(importStore(t.Context(), plugin.Env{Now: time.Now, Args: []string{path}, Out: io.Discard}, set.storeSettings))
	start(t, func(s *settings) { s.StateDir = set.StateDir }).jails()
}

func TestLostStore_isNotLed(t *testing.T) {
	f := start(t)
	other := state.Encode(must.Get(pki.NewCA(time.Now())))
	for _, records := range []map[string][]byte{{}, {state.CAKey: other}} {
		err := f.lead(t.Context(), records, func(context.Context, []store.Write) error { return errors.New("it wrote to the store") })
		if !strings.Contains(fmt.Sprint(err), "no longer holds this cluster") {
			t.Errorf("with %d records: %v", len(records), err)
		}
	}
}

func TestDiff_predictsThatAnUpdateDoesNotFit(t *testing.T) {
	f := start(t)
	f.addNode()
	must.Do(f.put("app"))
	doc := jailDoc("app", "")
	doc.Spec.Resources.CPU = "17"
	var c jailapi.Comparison
	must.Do(f.operator.Call(t.Context(), jailapi.DiffJail, "app", doc, &c))
	if err := f.operator.Call(t.Context(), jailapi.PutJail, "app", doc, new(any)); err == nil || c.Conflict != err.Error() {
		t.Errorf("predicted %q, got %v", c.Conflict, err)
	}
}

func TestDiff_comparesTheRequestedNode(t *testing.T) {
	f := start(t)
	f.addNode()
	must.Do(f.put("app"))

	var c jailapi.Comparison
	must.Do(f.operator.Call(t.Context(), "POST /nodes/y/jails/{name}/diff", "app", jailDoc("app", ""), &c))

	last := len(c.Declared) - 1
	if c.Declared[last].Value != "y" || c.Observed[last].Value != "x" {
		t.Errorf("declared %+v, observed %+v", c.Declared[last], c.Observed[last])
	}
}
