package kube

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/kubetest"
)

type body = map[string]any

// fakeServer is an API server with lists and watches, below the HTTP client, so that
// tests can use synctest's clock. Its objects are bodies, by resource path and name. As
// with a real server, a watch sends nothing older than its start.
type fakeServer struct {
	mu      sync.Mutex
	down    bool
	takes   int // accepted requests a second; others get a Retry-After of a second; 0: no limit
	second  int // requests in the current second
	came    int
	version int
	objects map[string]map[string]body
	streams map[*stream]string // with the paths that they watch
	got     []fakeRequest
}

// A fakeRequest is a received request: "list", "stream" (a list by a watch), "watch",
// or its method and path.
type fakeRequest struct {
	at   time.Time
	verb string
	path string
}

func newFakeServer() *fakeServer {
	return &fakeServer{version: 100, objects: map[string]map[string]body{}, streams: map[*stream]string{}}
}

const (
	fakeNodes   = "/api/v1/nodes"
	fakeSpaces  = "/api/v1/namespaces"
	fakeStates  = "/apis/keel.tlspu.io/v1alpha1/nodestates"
	fakeConfigs = "/apis/keel.tlspu.io/v1alpha1/nodeconfigs"
)

// fakeKinds maps paths to apiVersion and kind.
var fakeKinds = map[string][2]string{
	fakeNodes: {"v1", "Node"}, fakeSpaces: {"v1", "Namespace"},
	fakeStates: {"keel.tlspu.io/v1alpha1", "NodeState"}, fakeConfigs: {"keel.tlspu.io/v1alpha1", "NodeConfig"},
}

// put creates or changes an object. If silently is set, no watch sends it.
func (s *fakeServer) put(path, name string, content body, silently bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.write(path, name, content, silently)
}

func (s *fakeServer) write(path, name string, content body, silently bool) body {
	s.version++
	if s.objects[path] == nil {
		s.objects[path] = map[string]body{}
	}
	event := watch.Modified
	if s.objects[path][name] == nil {
		event = watch.Added
	}
	meta := body{"name": name, "uid": "uid-" + name, "generation": 1, "resourceVersion": strconv.Itoa(s.version)}
	for _, from := range []body{s.objects[path][name], content} {
		m, _ := from["metadata"].(body)
		for _, field := range []string{"ownerReferences", "generation"} {
			if m[field] != nil {
				meta[field] = m[field]
			}
		}
	}
	object := maps.Clone(content)
	if object == nil {
		object = body{}
	}
	object["apiVersion"], object["kind"], object["metadata"] = fakeKinds[path][0], fakeKinds[path][1], meta
	s.objects[path][name] = object
	for w, watched := range s.streams {
		if watched == path && !silently && s.version > w.since {
			w.send(event, object)
		}
	}
	return object
}

// show sends an event to all watches of a path.
func (s *fakeServer) show(path string, of watch.EventType, object body) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for w, watched := range s.streams {
		if watched == path {
			w.send(of, object)
		}
	}
}

// restore acts like etcd restored from a backup: all objects are deleted, and versions
// start lower than the known ones.
func (s *fakeServer) restore() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version = 10
	clear(s.objects)
}

// stop starts an outage, which ends every watch. It lasts until start.
func (s *fakeServer) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = true
	for w := range s.streams {
		w.end()
	}
	clear(s.streams)
}

func (s *fakeServer) start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = false
}

// requests returns the requests since the last call.
func (s *fakeServer) requests() []fakeRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	got := s.got
	s.got = nil
	return got
}

func (s *fakeServer) RoundTrip(r *http.Request) (*http.Response, error) {
	verb, took := verbOf(r), responseLatency
	if verb == "list" || verb == "stream" {
		took = listLatency
	}
	_ = wait.Sleep(r.Context(), took)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.got = append(s.got, fakeRequest{time.Now(), verb, r.URL.Path})
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	if s.down {
		return nil, errors.New("connection refused")
	}
	if second := time.Now().Second(); second != s.second {
		s.second, s.came = second, 0
	}
	if s.came++; s.takes > 0 && s.came > s.takes {
		full := reply(r, http.StatusTooManyRequests, "text/plain", strings.NewReader("too many requests"))
		full.Header.Set("Retry-After", "1")
		return full, nil
	}
	return s.response(r, verb), nil
}

// Response times of the server.
const (
	responseLatency = 10 * time.Millisecond
	listLatency     = 100 * time.Millisecond
)

func verbOf(r *http.Request) string {
	q, kind := r.URL.Query(), fakeKinds[r.URL.Path][0]
	switch {
	case q.Get("sendInitialEvents") != "":
		return "stream"
	case q.Get("watch") != "":
		return "watch"
	case kind != "" && q.Get("limit") == "1":
		return "version"
	case kind != "" && r.Method == http.MethodGet:
		return "list"
	}
	return r.Method
}

func (s *fakeServer) response(r *http.Request, verb string) *http.Response {
	switch verb {
	case "list", "version":
		return s.list(r)
	case "stream", "watch":
		return s.watch(r, verb == "stream")
	case http.MethodPatch, http.MethodPost:
		return s.patch(r)
	}
	switch path := r.URL.Path; path {
	case "/readyz":
		return reply(r, http.StatusOK, "text/plain", strings.NewReader("ok"))
	case "/version":
		return encoded(r, http.StatusOK, body{"gitVersion": "v1.37.2"})
	default:
		i := strings.LastIndex(path, "/")
		if object := s.objects[path[:i]][path[i+1:]]; object != nil {
			return encoded(r, http.StatusOK, object)
		}
		return missing(r)
	}
}

// selected returns the objects of a request: all, or one.
func (s *fakeServer) selected(r *http.Request) map[string]body {
	objects := s.objects[r.URL.Path]
	name, one := strings.CutPrefix(r.URL.Query().Get("fieldSelector"), "metadata.name=")
	switch {
	case !one:
		return objects
	case objects[name] == nil:
		return nil
	}
	return map[string]body{name: objects[name]}
}

func (s *fakeServer) list(r *http.Request) *http.Response {
	kind := fakeKinds[r.URL.Path]
	items := []body{}
	for _, object := range s.selected(r) {
		items = append(items, object)
	}
	return encoded(r, http.StatusOK, body{
		"apiVersion": kind[0], "kind": kind[1] + "List", "metadata": body{"resourceVersion": strconv.Itoa(s.version)}, "items": items,
	})
}

// watch starts a watch, with all existing objects if initial is set.
func (s *fakeServer) watch(r *http.Request, initial bool) *http.Response {
	w := &stream{since: s.version, sent: make(chan []byte, 1000), ended: make(chan struct{})}
	if known, err := strconv.Atoi(r.URL.Query().Get("resourceVersion")); err == nil && !initial {
		w.since = known
	}
	s.streams[w] = r.URL.Path
	for _, object := range s.selected(r) {
		version, _ := strconv.Atoi(object["metadata"].(body)["resourceVersion"].(string))
		if initial || version > w.since {
			w.send(watch.Added, object)
		}
	}
	if initial {
		kind := fakeKinds[r.URL.Path]
		w.send(watch.Bookmark, body{"apiVersion": kind[0], "kind": kind[1], "metadata": body{
			"resourceVersion": strconv.Itoa(s.version), "annotations": body{metav1.InitialEventsAnnotationKey: "true"},
		}})
	}
	return reply(r, http.StatusOK, "application/json", w)
}

// patch writes an object's status, and creates a NodeState. No watch sends it.
func (s *fakeServer) patch(r *http.Request) *http.Response {
	path, name := r.URL.Path, "n1"
	if r.Method == http.MethodPatch {
		path = strings.TrimSuffix(path, "/status")
		i := strings.LastIndex(path, "/")
		path, name = path[:i], path[i+1:]
		if s.objects[path][name] == nil {
			return missing(r)
		}
	}
	var content body
	if err := json.NewDecoder(r.Body).Decode(&content); err != nil {
		return reply(r, http.StatusBadRequest, "text/plain", strings.NewReader(err.Error()))
	}
	object := body{}
	maps.Copy(object, s.objects[path][name])
	maps.Copy(object, content)
	return encoded(r, http.StatusOK, s.write(path, name, object, true))
}

func missing(r *http.Request) *http.Response {
	return encoded(r, http.StatusNotFound, body{
		"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "message": "not found", "details": body{"name": "x"}, "code": http.StatusNotFound,
	})
}

func encoded(r *http.Request, code int, content any) *http.Response {
	data, err := json.Marshal(content)
	if err != nil {
		panic(err)
	}
	return reply(r, code, "application/json", strings.NewReader(string(data)))
}

func reply(r *http.Request, code int, kind string, content io.Reader) *http.Response {
	closer, ok := content.(io.ReadCloser)
	if !ok {
		closer = io.NopCloser(content)
	}
	return &http.Response{StatusCode: code, Header: http.Header{"Content-Type": {kind}}, Body: closer, Request: r}
}

// A stream is the body of a watch.
type stream struct {
	since int // version at its start
	sent  chan []byte
	rest  []byte // used by one goroutine
	once  sync.Once
	ended chan struct{}
}

func (s *stream) send(of watch.EventType, object any) {
	data, err := json.Marshal(body{"type": of, "object": object})
	if err != nil {
		panic(err)
	}
	select {
	case s.sent <- data:
	default:
		panic(fmt.Sprintf("%d events that nobody reads", len(s.sent)))
	}
}

func (s *stream) end() { s.once.Do(func() { close(s.ended) }) }

func (s *stream) Close() error {
	s.end()
	return nil
}

func (s *stream) Read(p []byte) (int, error) {
	if len(s.rest) == 0 {
		select {
		case s.rest = <-s.sent:
		case <-s.ended:
			return 0, io.EOF
		}
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

// fakeConfig returns the content of a NodeConfig.
func fakeConfig(value string) body {
	return body{"spec": body{"type": "file", "params": body{"path": "/etc/" + value, "content": value}}}
}

// join runs the Cache of a node until the test ends.
func (s *fakeServer) join(t *testing.T, name string, log *kubetest.Log) *watcher {
	t.Helper()
	return startWatcher(t, fakeClient(t, s, name, log), name, log)
}
