package overview

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"
)

// emptyCluster serves discovery and empty lists. Once expired is closed, the watch of the
// Nodes reports that its resource version is too old, and listing them fails.
func emptyCluster(expired <-chan struct{}) http.HandlerFunc {
	discovery := map[string]string{
		"/api": `{"versions": ["v1"]}`,
		"/apis": `{"groups": [{"name": "coordination.k8s.io", "versions": [{"groupVersion": "coordination.k8s.io/v1", "version": "v1"}]},
			{"name": "keel.tlspu.io", "versions": [{"groupVersion": "keel.tlspu.io/v1alpha1", "version": "v1alpha1"}]}]}`,
		"/api/v1": `{"groupVersion": "v1", "resources": [{"name": "nodes", "kind": "Node"}, {"name": "pods", "kind": "Pod", "namespaced": true},
			{"name": "events", "kind": "Event", "namespaced": true}]}`,
		"/apis/coordination.k8s.io/v1": `{"groupVersion": "coordination.k8s.io/v1", "resources": [{"name": "leases", "kind": "Lease", "namespaced": true}]}`,
		"/apis/keel.tlspu.io/v1alpha1": `{"groupVersion": "keel.tlspu.io/v1alpha1", "resources": [{"name": "nodeconfigs", "kind": "NodeConfig"},
			{"name": "nodestates", "kind": "NodeState"}, {"name": "rolloutpolicies", "kind": "RolloutPolicy"}]}`,
	}
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		var nodesExpired <-chan struct{}
		if path.Base(r.URL.Path) == "nodes" {
			nodesExpired = expired
		}
		switch query := r.URL.Query(); {
		case discovery[r.URL.Path] != "":
			_, _ = io.WriteString(w, discovery[r.URL.Path])
		case query.Has("sendInitialEvents"):
			w.WriteHeader(http.StatusBadRequest)
		case strings.Contains(r.URL.Path, "rolloutpolicies"):
			w.WriteHeader(http.StatusNotFound)
		case query.Has("watch"):
			_ = http.NewResponseController(w).Flush()
			select {
			case <-nodesExpired:
				_, _ = io.WriteString(w, `{"type": "ERROR", "object": {"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "Expired", "code": 410}}`)
			case <-r.Context().Done():
			}
		default:
			select {
			case <-nodesExpired:
				w.WriteHeader(http.StatusInternalServerError)
			default:
				_, _ = io.WriteString(w, `{"metadata": {"resourceVersion": "1"}}`)
			}
		}
	}
}

// An overloaded server may still serve a single object while it fails to list all Nodes.
func TestRead_failsAfterAFailedRelist(t *testing.T) {
	expired := make(chan struct{})
	server := httptest.NewServer(emptyCluster(expired))
	defer server.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, err := connect(ctx, &rest.Config{Host: server.URL, QPS: -1})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.close()
	if _, err := conn.read(ctx, time.Now()); err != nil {
		t.Fatal(err)
	}
	close(expired)
	for tick := time.Tick(50 * time.Millisecond); err == nil; <-tick {
		_, err = conn.read(ctx, time.Now())
	}
	if !apierrors.IsInternalError(err) {
		t.Errorf("got %v, want the error of the list", err)
	}
}

func TestServerName(t *testing.T) {
	for server, want := range map[string]string{"https://example.com": "https://example.com", "https://admin:hunter2@example.com": "example.com"} {
		if got := serverName(server); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestServerName_hidesAPasswordWithAnAtSign(t *testing.T) {
	if got := serverName("https://admin:a@hunter2@example.com"); got != "example.com" {
		t.Errorf("got %q", got)
	}
}
