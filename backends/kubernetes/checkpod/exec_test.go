package checkpod

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestExec_tellsAPolicyFromABrokenNode(t *testing.T) {
	const status = `{"kind": "Status", "apiVersion": "v1", "status": "Failure", `

	for name, tt := range map[string]struct {
		code int
		body string
		want v1alpha1.Outcome
	}{
		"no permission": {403, status + `"code": 403, "reason": "Forbidden"}`, ""},
		"a webhook":     {400, status + `"code": 400, "message": "admission webhook denied the request"}`, ""},
		"no kubelet":    {500, status + `"code": 500, "message": "error dialing backend"}`, v1alpha1.OutcomeFailed},
		"no handlers":   {405, "Debug endpoints are disabled.", v1alpha1.OutcomeFailed},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if strings.HasPrefix(tt.body, status) {
				w.Header().Set("Content-Type", "application/json")
			}

			w.WriteHeader(tt.code)
			_, _ = io.WriteString(w, tt.body)
		}))
		t.Cleanup(server.Close)

		config := &rest.Config{Host: server.URL}
		executor := Executor{Config: config, Core: corev1client.NewForConfigOrDie(config).RESTClient()}

		if got := executor.Exec(t.Context(), New("checks", "a", "keel", v1alpha1.CheckPodRequest{})); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
