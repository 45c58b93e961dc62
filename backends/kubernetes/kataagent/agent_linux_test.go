package kataagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

// apiFixture is a fake host whose Node is on a real API server.
type apiFixture struct {
	testing.TB
	*kubetest.Server
	fixture
	node   string
	ref    kata.Ref
	access *rest.Config
}

func newAPIFixture(t *testing.T, kind string) *apiFixture {
	t.Helper()
	s := kubetest.Shared(t)
	node := strings.ToLower(strings.NewReplacer("/", "-", "_", "-").Replace(t.Name()))
	f := &apiFixture{TB: t, Server: s, fixture: newFixture(t, t.TempDir()), node: node, access: s.Admin()}
	f.ref = kata.Ref{Namespace: s.Namespace(t, "kata"), Kind: kind, Name: "kata", Key: "kata.toml", RestartService: service}
	s.Node(t, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node}})
	return f
}

func (f *apiFixture) do(method, path string, content any) {
	f.Helper()
	if err := f.Do(f.Context(), f.Admin(), method, path, content, nil); err != nil {
		f.Fatal(err)
	}
}

func (f *apiFixture) path() string {
	return "/api/v1/namespaces/" + f.ref.Namespace + "/" + resource(f.ref)
}

// annotate sets the reference like a controller; nil removes it.
func (f *apiFixture) annotate(value any) {
	f.Helper()
	f.do(http.MethodPatch, "/api/v1/nodes/"+f.node, map[string]any{"metadata": map[string]any{
		"labels": map[string]any{kata.Label: kata.Enabled}, "annotations": map[string]any{kata.RefAnnotation: value},
	}})
}

func (f *apiFixture) keys() map[string]string {
	f.Helper()
	var n corev1.Node
	if err := f.Do(f.Context(), f.Admin(), http.MethodGet, "/api/v1/nodes/"+f.node, nil, &n); err != nil {
		f.Fatal(err)
	}
	return newNode(n.ObjectMeta).keys
}

func (f *apiFixture) agent(s settings) *agent {
	f.Helper()
	s.MaxConnections = daemon.DefaultMaxConnections
	s.NodeName, s.HostRoot, s.Kubeconfig = f.node, filepath.Join(f.dir, "host"), f.Kubeconfig(f, f.access)
	env := plugin.Env{UID: os.Getuid(), Now: time.Now, Version: "test", Out: f.Output(), Log: slog.New(slog.NewTextHandler(f.Output(), nil))}
	a, err := newAgent(env, s, f.systemd)
	if err != nil {
		f.Fatal(err)
	}
	return a
}

// start runs an agent until the test ends or stop is called.
func (f *apiFixture) start(s settings) (a *agent, stop func()) {
	f.Helper()
	a = f.agent(s)
	ctx, cancel := context.WithCancel(f.Context())
	ended := make(chan error, 1)
	go func() { ended <- a.start(ctx) }()
	stop = func() {
		if cancel(); ended != nil {
			if err := <-ended; err != nil {
				f.Errorf("the agent ended: %v", err)
			}
			ended = nil
		}
	}
	f.Cleanup(stop)
	return a, stop
}

// await waits until the content is on the host and recorded on the Node.
func (f *apiFixture) await(content string) {
	f.Helper()
	await.Until(f, fmt.Sprintf("the host has %q", content), func() bool {
		text, _ := os.ReadFile(f.fixture.path())
		rec, err := kata.ParseRestarted(f.keys()[kata.RestartedAnnotation])
		return string(text) == content && err == nil && rec.Hash == kata.Hash([]byte(content)) && rec.State == kata.Done
	})
}

// Delivery, update and teardown against a real API server.
func TestAgent_delivers(t *testing.T) {
	for _, kind := range []string{kata.ConfigMap, kata.Secret} {
		t.Run(kind, func(t *testing.T) {
			x := newAPIFixture(t, kind)
			meta := map[string]any{"name": x.ref.Name}
			field := map[string]string{kata.ConfigMap: "binaryData", kata.Secret: "data"}[kind]
			x.do(http.MethodPost, x.path(), map[string]any{"metadata": meta, field: map[string][]byte{x.ref.Key: dropIn("A")}})
			x.annotate(x.ref.String())
			_, stop := x.start(settings{Poll: 30})
			x.await(string(dropIn("A")))
			x.do(http.MethodPatch, x.path()+"/"+x.ref.Name, map[string]any{field: map[string][]byte{x.ref.Key: dropIn("B")}})
			x.await(string(dropIn("B")))
			stop()
			if n := x.restarts(t); n != 2 {
				t.Errorf("%d restarts, want 2", n)
			}
			x.start(settings{Poll: 1})
			x.annotate(nil)
			await.Until(t, "the Node is released", func() bool { return len(x.keys()) == 0 })
			if _, err := os.Stat(x.fixture.path()); !os.IsNotExist(err) || x.restarts(t) != 1 {
				t.Errorf("the file: %v, want that it is gone, and one restart", err)
			}
		})
	}
}

func TestAgent_oneshot(t *testing.T) {
	x := newAPIFixture(t, kata.ConfigMap)
	x.annotate(x.ref.String())
	run := func(s settings) error {
		s.Once = true
		return x.agent(s).start(t.Context())
	}
	if err := run(settings{}); err != nil || x.restarts(t) != 0 {
		t.Errorf("no source: %v", err)
	}
	x.do(http.MethodPost, x.path(), map[string]any{"metadata": map[string]any{"name": x.ref.Name}, "data": map[string]string{x.ref.Key: "no TOML"}})
	if err := run(settings{}); err == nil {
		t.Error("invalid content is no error")
	}
	x.do(http.MethodPatch, x.path()+"/"+x.ref.Name, map[string]any{"data": map[string]string{x.ref.Key: string(dropIn("A"))}})
	if err := run(settings{DryRun: true}); err != nil || len(x.keys()) != 2 || x.restarts(t) != 0 {
		t.Errorf("a dry run: %v, Node %v", err, x.keys())
	}
	if _, err := os.Stat(x.fixture.path()); !os.IsNotExist(err) {
		t.Errorf("a dry run wrote the file: %v", err)
	}
	if err := run(settings{}); err != nil || x.restarts(t) != 1 {
		t.Errorf("valid content: %v", err)
	}
	x.await(string(dropIn("A")))
	await.Until(t, "the Node has an Event", func() bool {
		events := x.Kubectl(t, "", "get", "events", "-n", "default", "--field-selector", "involvedObject.name="+x.node, "-o", "jsonpath={.items[*].message}")
		return strings.Contains(events, "restart "+service) && strings.Contains(events, "is not valid TOML")
	})
}

// These agents have no Node watch and an hourly interval, so only inotify can wake them.
func TestAgent_manualEdits(t *testing.T) {
	x := newAPIFixture(t, kata.ConfigMap)
	x.do(http.MethodPost, x.path(), map[string]any{"metadata": map[string]any{"name": x.ref.Name}, "data": map[string]string{x.ref.Key: string(dropIn("A"))}})
	x.annotate(x.ref.String())
	newAgent := func() *agent {
		a := x.agent(settings{})
		a.item.Interval = time.Hour
		a.loop.Schedule.Put(a.item, a.env.Now(), 0)
		return a
	}
	restored := func() bool {
		text, err := os.ReadFile(x.fixture.path())
		return err == nil && string(text) == string(dropIn("A"))
	}

	if err := x.agent(settings{Once: true}).start(t.Context()); err != nil || !restored() {
		t.Fatalf("the first delivery: %v", err)
	}
	a := newAgent()
	results, ended := make(chan drift.Result, 10), make(chan error)
	a.loop.Done = func(res drift.Result) { results <- res }
	ctx, stop := context.WithCancel(t.Context())
	go func() { ended <- a.loop.Run(ctx) }()
	if res := <-results; res.Err != nil || res.Changed {
		t.Errorf("the first check: %+v", res)
	}
	x.write(t, "by hand")
	await.Until(t, "the file is restored", restored)
	stop()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("the loop exited: %v", err)
	}
	a.watch.Close()

	// Another program overwrites the file every time the agent restores it.
	a = newAgent()
	now := time.Now()
	a.env.Now = func() time.Time { return now }
	a.loop.Now = a.env.Now
	defer a.watch.Close()
	a.loop.Pass(t.Context())
	var delays []string
	for range 8 {
		x.write(t, "by a program")
		await.Until(t, "the agent sees the change", a.touched.Load)
		began := now
		for a.loop.Pass(t.Context()); !restored(); a.loop.Pass(t.Context()) {
			now, _ = a.loop.Schedule.Next()
		}
		delays = append(delays, now.Sub(began).String())
	}
	if got, want := strings.Join(delays, " "), "0s 1s 2s 4s 8s 16s 30s 30s"; got != want {
		t.Errorf("the file was restored after %s, want %s", got, want)
	}
	x.write(t, string(dropIn("A")))
	for range 2 { // a quiet period resets the backoff
		now = now.Add(checkInterval)
		a.loop.Schedule.Request(path, now)
		a.loop.Pass(t.Context())
	}
	if a.changes.Delay != 0 {
		t.Errorf("the next change would wait for %s", a.changes.Delay)
	}
}
