package kubeclient

import (
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/kubetest"
)

// options returns the Options for a client of Events, NodeConfigs and NodeStates.
func options(name string, log *kubetest.Log) Options {
	s := runtime.NewScheme()
	metav1.AddToGroupVersion(s, corev1.SchemeGroupVersion)
	s.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.Event{})
	if err := v1alpha1.AddToScheme(s); err != nil {
		panic(err)
	}
	if log == nil {
		log = new(kubetest.Log)
	}
	return Options{Agent: "keel-test", Name: name, Scheme: s, Rate: -1, Log: log.Logger()}
}

// clientOf returns a client whose requests go to transport.
func clientOf(t *testing.T, transport http.RoundTripper, o Options) *Client {
	t.Helper()
	c, err := New(&rest.Config{Host: "https://server", Transport: transport}, "", o)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// A rejected token is reloaded from its file. The kubeconfig is read only once, because a
// new one could point to a different cluster.
func TestConnect_readsATokenAgainAndTheKubeconfigOnce(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer renewed" {
			http.Error(w, "who is that", http.StatusUnauthorized)
			return
		}
		_, _ = w.Write([]byte("{}"))
	}))
	defer server.Close()
	token, kubeconfig := filepath.Join(t.TempDir(), "token"), filepath.Join(t.TempDir(), "kubeconfig")
	const text = `apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: %q, certificate-authority-data: %q}}]
users: [{name: u, user: {%s: %q}}]
contexts: [{name: c, context: {cluster: c, user: u}}]
current-context: c
`
	authority := base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	write := func(name, content string) {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	tests := []struct {
		name, field, value string
		renew              func()
		again              bool
	}{
		{"a file of its own", "tokenFile", token, func() { write(token, "renewed\n") }, true},
		{"in the kubeconfig", "token", "expired", func() { write(kubeconfig, fmt.Sprintf(text, server.URL, authority, "token", "renewed")) }, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			write(token, "expired\n")
			write(kubeconfig, fmt.Sprintf(text, server.URL, authority, tt.field, tt.value))
			client, err := Connect(kubeconfig, options("n1", nil))
			if err != nil {
				t.Fatal(err)
			}
			request := func() error {
				_, err := client.ServerVersion(t.Context())
				return err
			}
			for range 2 { // client-go trusts a token that it has just read
				if err := request(); !apierrors.IsUnauthorized(err) {
					t.Fatalf("got %v, want it refused", err)
				}
			}
			tt.renew()
			if err := request(); (err == nil) != tt.again {
				t.Errorf("with a new token: %v", err)
			}
		})
	}
}
