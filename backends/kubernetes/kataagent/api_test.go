package kataagent

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/support/kubetest"
)

// unreachableURL refuses connections.
const unreachableURL = "https://127.0.0.1:1"

// kubeconfig returns the name of a kubeconfig for a server.
func kubeconfig(t *testing.T, server, token string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "kubeconfig")
	text := fmt.Sprintf(`apiVersion: v1
kind: Config
clusters: [{name: a, cluster: {server: %q}}]
users: [{name: a, user: {token: %q}}]
contexts: [{name: a, context: {cluster: a, user: a}}]
current-context: a
`, server, token)
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// Only a definite response from the API server counts as a missing source. Anything else
// is an error.
func TestCachedAPI_source(t *testing.T) {
	refusal := func(code int, reason metav1.StatusReason) kubetest.Response {
		return kubetest.ErrorResponse(code, reason, "server message", "")
	}
	for _, tt := range []struct {
		name     string
		response kubetest.Response
		content  string // "-" for none
		want     string // part of the error
	}{
		{"a source", kubetest.Response{Code: 200, Body: `{"data": {"kata.toml": "YT0x"}}`}, "a=1", ""},
		{"an empty one", kubetest.Response{Code: 200, Body: `{"data": {"kata.toml": ""}}`}, "", ""},
		{"no such key", kubetest.Response{Code: 200, Body: `{"data": {"other": "YT0x"}}`}, "-", ""},
		{"no such object", refusal(404, metav1.StatusReasonNotFound), "-", ""},
		{"404 of a proxy", kubetest.Response{Code: 404, Body: "404 page not found"}, "-", "get secrets 5spot-system/kata"},
		{"no permission", refusal(403, metav1.StatusReasonForbidden), "-", "server message"},
		{"an invalid token", refusal(401, metav1.StatusReasonUnauthorized), "-", "server message"},
		{"too many requests", refusal(429, metav1.StatusReasonTooManyRequests), "-", "server message"},
		{"an error of the server", refusal(500, metav1.StatusReasonInternalError), "-", "server message"},
		{"a server that stops", refusal(503, metav1.StatusReasonServiceUnavailable), "-", "server message"},
		{"a server that waits for etcd", refusal(504, metav1.StatusReasonTimeout), "-", "server message"},
		{"no response", kubetest.Response{}, "-", "get secrets 5spot-system/kata"},
		{"half a response", kubetest.Response{Code: 200, Body: `{"data": {"kata.toml": "c2VjcmV0`}, "-", "get secrets 5spot-system/kata"},
		{"another type", kubetest.Response{Code: 200, Body: `{"data": {"kata.toml": "secret!"}}`}, "-", "get secrets 5spot-system/kata"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if tt.response.Code == 0 {
					panic(http.ErrAbortHandler) // closes the connection
				}
				w.Header().Set("Content-Type", "application/json")
				w.WriteHeader(tt.response.Code)
				_, _ = w.Write([]byte(tt.response.Body))
			}))
			defer server.Close()
			r, err := connect(kubeconfig(t, server.URL, "a"), "worker-1", "test", time.Minute, time.Now, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			from := ref
			from.Kind = kata.Secret
			content, err := r.source(t.Context(), from, true)
			if (content == nil) != (tt.content == "-") || content != nil && string(content) != tt.content {
				t.Errorf("content %q, want %s", content, tt.content)
			}
			if (err == nil) != (tt.want == "") || err != nil && (!strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "secret!")) {
				t.Errorf("error %v, want %q", err, tt.want)
			}
		})
	}
}

// Checking the file makes no requests while the cached source is fresh.
func TestCachedAPI_checksWithoutRequests(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	source("A")(t, fx)
	if res := fx.run(t); res.Err != nil {
		t.Fatal(res.Err)
	}
	var own node
	fx.set(t, func(o *objects) { own = o.node() })
	now := time.Now()
	for name, read := range map[string]*sourceCache{
		"read":    {ref: ref, content: dropIn("A"), readAt: now.Add(-59 * time.Second)},
		"watched": {ref: ref, content: dropIn("A"), readAt: now.Add(-time.Hour), watched: true},
	} {
		r, err := connect(kubeconfig(t, unreachableURL, ""), "worker-1", "test", time.Minute, func() time.Time { return now }, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		r.cachedNode, r.cachedSource = &own, read
		for _, content := range []string{"A", "B"} {
			fx.write(t, string(dropIn(content)))
			res := drift.Check(t.Context(), fx.target(t, r, fx.systemd))
			if res.Err != nil || res.Before.InSync() != (content == "A") {
				t.Errorf("%s, the file has %s: %+v", name, content, res)
			}
		}
	}
}

// After a forbidden watch the agent stops retrying and logs nothing.
func TestCachedAPI_mayNotWatchTheSource(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusForbidden)
		_, _ = w.Write([]byte(kubetest.ErrorResponse(http.StatusForbidden, metav1.StatusReasonForbidden, "cannot watch resource", "").Body))
	}))
	defer server.Close()
	log := new(kubetest.Log)
	r, err := connect(kubeconfig(t, server.URL, ""), "worker-1", "test", time.Minute, time.Now, log.Logger())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r.onNode(ctx, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "worker-1", Annotations: map[string]string{kata.RefAnnotation: ref.String()}}})
	r.client.Wait()
	if output := log.Drain(); ctx.Err() != nil || requests.Load() == 0 || output != "" {
		t.Errorf("%v, after %d requests, log %q", ctx.Err(), requests.Load(), output)
	}
}

func TestAgent_refusesToStart(t *testing.T) {
	claims := `{"kubernetes.io": {"node": {"name": "worker-1"}}}`
	token := "e30." + base64.RawURLEncoding.EncodeToString([]byte(claims)) + ".e30"
	for _, tt := range []struct {
		name    string
		uid     int
		node    string
		want    int // exit code
		wantErr string
	}{
		{"its own node", 0, "worker-1", 0, ""},
		{"another node", 0, "worker-2", report.ExitInvalid, "is bound to worker-1"},
		{"another user than root", 1, "worker-1", report.ExitNeedsRoot, "run keel as root"},
	} {
		env := plugin.Env{UID: tt.uid, Now: time.Now, Log: slog.New(slog.DiscardHandler)}
		_, err := newAgent(env, settings{NodeName: tt.node, Kubeconfig: kubeconfig(t, unreachableURL, token)}, nil)
		exit, _ := errors.AsType[*report.ExitError](err)
		if (err == nil) != (tt.want == 0) || err != nil && (exit == nil || exit.Code != tt.want || !strings.Contains(err.Error(), tt.wantErr)) {
			t.Errorf("%s: %v, want exit code %d, %s", tt.name, err, tt.want, tt.wantErr)
		}
	}
}

// Anything but a directory at /etc/k0s is neither followed nor replaced.
func TestAgent_directoryOfK0s(t *testing.T) {
	for name, put := range map[string]func(at, victim string) error{
		"a symlink": func(at, victim string) error { return os.Symlink(victim, at) },
		"a file":    func(at, _ string) error { return os.WriteFile(at, nil, 0o600) },
		"nothing":   func(string, string) error { return nil },
	} {
		host, victim := t.TempDir(), t.TempDir()
		if err := errors.Join(os.Mkdir(filepath.Join(host, "etc"), 0o755), put(filepath.Join(host, directory), victim)); err != nil {
			t.Fatal(err)
		}
		a := agent{settings: settings{HostRoot: host}}
		if _, _, err := a.target().Observe(t.Context()); err == nil || !strings.Contains(err.Error(), "does k0s run on this node?") {
			t.Errorf("%s: error %v", name, err)
		}
		if entries, err := os.ReadDir(victim); err != nil || len(entries) > 0 {
			t.Errorf("%s: the agent wrote %v, %v", name, entries, err)
		}
	}
}
