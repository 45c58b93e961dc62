package kubernetes

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/test/support/kubetest"
)

var kataNodes = flag.Int("nodes", 5000, "nodes with a kata agent")

const (
	kataPoll   = 30 * time.Second // between polls of the source
	kataRest   = 30 * time.Second // how long requests at rest are counted
	heartbeat  = 5 * time.Minute  // between two statuses of a kubelet
	kataSource = "/api/v1/namespaces/5spot-system/configmaps/kata"
)

// BenchmarkKata compares the API server load of Keel's kata agents, which watch their
// Node, with that of 5-Spot's, which poll it. Only the requests are simulated.
func BenchmarkKata(b *testing.B) {
	s := kubetest.Start(b, kubetest.Options{})
	s.Kubectl(b, "", "apply", "-f", filepath.Join(deployed, "kata/namespace.yaml"))
	s.Kubectl(b, "", "apply", "-k", filepath.Join(deployed, "kata"))
	s.Kubectl(b, "", "create", "configmap", "kata", "-n", "5spot-system", "--from-literal=v=0")
	progress("creating %d Nodes", *kataNodes)
	each(b, *kataNodes, func(i int) error {
		n := usualNode(nodeName(i))
		n.Labels[kata.Label] = kata.Enabled
		n.Annotations = map[string]string{kata.AppliedAnnotation: "0"}
		if err := s.Do(b.Context(), s.Admin(), http.MethodPost, "/api/v1/nodes", &n, nil); err != nil {
			return err
		}
		return s.Do(b.Context(), s.Admin(), http.MethodPatch, "/api/v1/nodes/"+n.Name+"/status", object{"status": n.Status}, nil)
	})
	fmt.Fprintf(&rows, "\n| %d nodes | requests a second | received by all agents | CPU time of kube-apiserver |\n|---|---|---|---|\n", *kataNodes)
	for version, kind := range []struct {
		name  string
		watch bool
	}{{"a watch, and one request every 30 s", true}, {"two requests every 30 s", false}} {
		f := newKataFleet(b, s, kind.watch, version)
		f.measure(b, kind.name+", at rest", func() { pause(b, kataRest) })
		f.measure(b, kind.name+", new content", func() {
			f.version.Add(1)
			patch(b, s, kataSource, object{"data": object{"v": fmt.Sprint(f.version.Load())}})
			until(b, "all agents have applied it", soon, 4*time.Minute, func() bool {
				f.check(b)
				return f.applied.Load() == int64(*kataNodes)
			})
		})
		f.check(b)
		f.stop()
	}
}

// each runs f for every node, many at the same time.
func each(b *testing.B, nodes int, f func(i int) error) {
	b.Helper()
	var running sync.WaitGroup
	var next atomic.Int64
	for range 16 {
		running.Go(func() {
			for i := int(next.Add(1)) - 1; i < nodes; i = int(next.Add(1)) - 1 {
				if err := f(i); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	running.Wait()
	if b.Failed() {
		b.FailNow()
	}
}

// errBusy is the response of a server that throttles requests.
var errBusy = errors.New("429 Too Many Requests")

// A kataFleet sends the requests of all agents.
type kataFleet struct {
	server *kubetest.Server
	client *http.Client
	accept string // form of responses
	stop   func()

	version  atomic.Int64 // of the content
	applied  atomic.Int64 // agents that have recorded it
	requests atomic.Int64
	refused  atomic.Int64 // throttled requests
	received atomic.Int64 // bytes
	failure  atomic.Pointer[error]
}

func newKataFleet(b *testing.B, s *kubetest.Server, watch bool, version int) *kataFleet {
	b.Helper()
	tls, err := rest.TLSConfigFor(s.Admin())
	if err != nil {
		b.Fatal(err)
	}
	f := &kataFleet{server: s, client: &http.Client{Transport: &http.Transport{TLSClientConfig: tls, ForceAttemptHTTP2: true}}}
	f.version.Store(int64(version))
	if watch { // Keel requests only the Node's metadata
		f.accept = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
	}
	ctx, cancel := context.WithCancel(b.Context())
	var running sync.WaitGroup
	f.stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
		f.client.CloseIdleConnections()
	})
	b.Cleanup(f.stop)
	run := func(do func() error) {
		running.Go(func() {
			if err := do(); err != nil && ctx.Err() == nil {
				f.failure.CompareAndSwap(nil, &err)
			}
		})
	}
	run(func() error { return f.kubelets(ctx) })
	if watch {
		each(b, *kataNodes, func(i int) error {
			name, begun := nodeName(i), make(chan struct{})
			begin := sync.OnceFunc(func() { close(begun) })
			run(func() error {
				defer begin()
				for {
					err := f.send(ctx, name, http.MethodGet, "/api/v1/nodes?watch=true&fieldSelector=metadata.name%3D"+name, nil, f, begin)
					if !errors.Is(err, errBusy) {
						return err
					}
				}
			})
			<-begun
			return nil
		})
		f.check(b)
	}
	for i := range *kataNodes {
		run(func() error { return f.agent(ctx, nodeName(i), watch) })
	}
	return f
}

// check aborts the benchmark after a failed request.
func (f *kataFleet) check(b *testing.B) {
	b.Helper()
	if err := f.failure.Load(); err != nil {
		b.Fatal(*err)
	}
}

// agent polls the source every 30 s, and backs off when throttled.
func (f *kataFleet) agent(ctx context.Context, node string, watch bool) error {
	known := fmt.Sprint(f.version.Load())
	timer := time.NewTimer(rand.N(kataPoll))
	defer timer.Stop()
	retry := time.Second
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		}
		now, err := f.pollSource(ctx, node, known, watch)
		switch {
		case errors.Is(err, errBusy):
			timer.Reset(retry)
			retry = min(2*retry, kataPoll)
			continue
		case err != nil:
			return err
		case now != known:
			f.applied.Add(1)
		}
		known, retry = now, time.Second
		timer.Reset(kataPoll)
	}
}

// pollSource returns the source's content, and records it if it differs from known.
func (f *kataFleet) pollSource(ctx context.Context, node, known string, watch bool) (string, error) {
	own := "/api/v1/nodes/" + node
	get := func(path string, into io.Writer) error {
		return f.send(ctx, node, http.MethodGet, path, nil, into, nil)
	}
	if !watch {
		if err := get(own, io.Discard); err != nil {
			return "", err
		}
	}
	var response bytes.Buffer
	if err := get(kataSource, &response); err != nil {
		return "", err
	}
	var source struct{ Data struct{ V string } }
	if err := json.Unmarshal(response.Bytes(), &source); err != nil {
		return "", err
	}
	if source.Data.V == known {
		return known, nil
	}
	hash := kata.Hash([]byte(source.Data.V))
	records := []object{{kata.AppliedAnnotation: hash}}
	if watch { // read again before acting, then record the restart
		if err := errors.Join(get(own, io.Discard), get(kataSource, io.Discard)); err != nil {
			return "", err
		}
		records = nil
		for _, state := range []string{kata.Pending, kata.Done} {
			record := kata.Restarted{Hash: hash, Unit: kata.DefaultService, Before: hash[:32], State: state}
			records = append(records, object{kata.AppliedAnnotation: hash, kata.RestartedAnnotation: record.String()})
		}
	}
	for _, keys := range records {
		if err := f.send(ctx, node, http.MethodPatch, own, object{"metadata": object{"annotations": keys}}, io.Discard, nil); err != nil {
			return "", err
		}
	}
	return source.Data.V, nil
}

// send makes and counts a request as a node's agent. begun, if set, is called when the
// response starts.
func (f *kataFleet) send(ctx context.Context, node, method, path string, body any, into io.Writer, begun func()) error {
	var data bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&data).Encode(body); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, f.server.URL+path, &data)
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/merge-patch+json")
	req.Header.Set("Impersonate-User", "system:serviceaccount:5spot-system:keel-kata-agent")
	req.Header.Set("Impersonate-Extra-authentication.kubernetes.io%2fnode-name", node)
	if begun == nil && path != kataSource {
		req.Header.Set("Accept", f.accept)
	}
	f.requests.Add(1)
	resp, err := f.client.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode == http.StatusTooManyRequests {
		f.refused.Add(1)
		return errBusy
	}
	if resp.StatusCode != http.StatusOK {
		return errors.New(method + " " + path + ": " + resp.Status)
	}
	if begun != nil {
		begun()
	}
	n, err := io.Copy(into, resp.Body)
	if into != io.Writer(f) {
		f.received.Add(n)
	}
	return err
}

// Write counts what a watch receives.
func (f *kataFleet) Write(p []byte) (int, error) {
	f.received.Add(int64(len(p)))
	return len(p), nil
}

// kubelets report the status of each node every five minutes.
func (f *kataFleet) kubelets(ctx context.Context) error {
	tick := time.NewTicker(heartbeat / time.Duration(*kataNodes))
	defer tick.Stop()
	for i := 0; ; i = (i + 1) % *kataNodes {
		select {
		case <-ctx.Done():
			return nil
		case now := <-tick.C:
			status := object{"conditions": []object{{"type": "Ready", "status": "True", "lastHeartbeatTime": now.UTC().Format(time.RFC3339)}}}
			if err := f.server.Do(ctx, f.server.Admin(), http.MethodPatch, "/api/v1/nodes/"+nodeName(i)+"/status", object{"status": status}, nil); err != nil {
				return err
			}
		}
	}
}

// measure adds a row with the cost of do.
func (f *kataFleet) measure(b *testing.B, what string, do func()) {
	b.Helper()
	progress("%s", what)
	requests, refused, received, cpu, from := f.requests.Load(), f.refused.Load(), f.received.Load(), figures(b, f.server).api, time.Now()
	do()
	seconds := time.Since(from).Seconds()
	line := fmt.Sprintf("| %s, %.0f s | %.0f | %.2f MB a second | %.0f ms a second |\n", what, seconds,
		float64(f.requests.Load()-requests)/seconds, float64(f.received.Load()-received)/1e6/seconds, 1000*(figures(b, f.server).api-cpu)/seconds)
	rows.WriteString(line)
	progress("%s refused with 429: %d", line, f.refused.Load()-refused)
}
