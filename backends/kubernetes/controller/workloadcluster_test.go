package controller

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/interceptor"
)

func TestKubeconfigSecrets(t *testing.T) {
	withRef := func(name, key string) *scheduledMachine {
		m := &scheduledMachine{}
		m.Spec.KubeconfigSecretRef = secretKeyRef{name, key}
		return m
	}
	for _, tt := range []struct {
		name     string
		machines []*scheduledMachine
		want     []secretKeyRef
	}{
		{"by convention", []*scheduledMachine{{}}, []secretKeyRef{{"kubeconfig-edge", "value"}, {"edge-kubeconfig", "value"}}},
		{"oldest reference wins", []*scheduledMachine{{}, withRef("a", "config"), withRef("b", "")}, []secretKeyRef{{"a", "config"}}},
		{"default key", []*scheduledMachine{withRef("b", "")}, []secretKeyRef{{"b", "value"}}},
	} {
		if diff := cmp.Diff(tt.want, kubeconfigSecrets("edge", tt.machines)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
	}
}

// A transient error must not cause a fallback: the next Secret may be for another cluster.
func TestReadKubeconfig_fallback(t *testing.T) {
	for firstErr, want := range map[error]string{
		apierrors.NewServiceUnavailable("try later"):                                      "",
		apierrors.NewNotFound(corev1.Resource("secrets"), "first"):                        "second",
		apierrors.NewForbidden(corev1.Resource("secrets"), "first", errors.New("denied")): "second",
	} {
		management := interceptor.NewClient(nil, interceptor.Funcs{
			Get: func(_ context.Context, _ client.WithWatch, key client.ObjectKey, obj client.Object, _ ...client.GetOption) error {
				if key.Name == "first" {
					return firstErr
				}
				obj.(*corev1.Secret).Data = map[string][]byte{"value": []byte(key.Name)}
				return nil
			},
		})
		cluster := workloadCluster{secrets: []secretKeyRef{{"first", "value"}, {"second", "value"}}}
		if got, err := cluster.readKubeconfig(t.Context(), management); string(got) != want || (err != nil) != (want == "") {
			t.Errorf("after %v: got %q, %v; want %q", firstErr, got, err, want)
		}
	}
}

func TestParseKubeconfig(t *testing.T) {
	const template = `
current-context: c
contexts: [{name: c, context: {cluster: c, user: u}}]
clusters: [{name: c, cluster: {server: "https://edge", %s}}]
users: [{name: u, user: {token: hunter2, %s}}]`
	for _, tt := range []struct{ cluster, user, wantErr string }{
		{},
		{cluster: "certificate-authority: /etc/passwd", wantErr: "refers to a file"},
		{user: "tokenFile: /etc/passwd", wantErr: "refers to a file"},
		{user: "client-key: /etc/passwd", wantErr: "refers to a file"},
		{user: "client-certificate: /etc/passwd", wantErr: "refers to a file"},
		{user: "exec: {command: sh}", wantErr: "or a command"},
		{user: "auth-provider: {name: oidc}", wantErr: "or a command"},
		{user: "[", wantErr: "not a YAML document"},
	} {
		_, err := parseKubeconfig(fmt.Appendf(nil, template, tt.cluster, tt.user))
		if text := fmt.Sprint(err); (err == nil) != (tt.wantErr == "") || !strings.Contains(text, tt.wantErr) || strings.Contains(text, "hunter2") {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

func TestParseKubeconfig_quotesNothing(t *testing.T) {
	if _, err := parseKubeconfig([]byte("token: *hunter2")); err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v", err)
	}
}
