package nodeagent

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/kubetest"
)

// With --once the agent flushes its results and exits, even with open ConfigMap watches.
func TestCluster_onceExits(t *testing.T) {
	f := newKubeFixture(t, kubetest.Shared(t))
	name := f.node
	f.do(t, http.MethodPost, "/api/v1/namespaces/default/configmaps", body{"metadata": body{"name": name}, "data": body{"host": "db-1"}})
	f.apply(t, name, body{"type": "setting", "params": body{"path": "/etc/once", "value": "{{ .ConfigMaps.c.host }}"},
		"configMaps": []any{body{"namespace": "default", "name": name, "as": "c"}}})
	f.settings.Once = true
	var out strings.Builder
	f.Env.Out = &out
	exited := make(chan error, 1)
	go func() { exited <- Command().Run(t.Context(), f.Env, &f.settings) }()
	select {
	case err := <-exited:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(syncTimeout):
		t.Fatalf("it has not exited\n%s", f.log.String())
	}
	if s, _ := f.status(t, name); s.LastResult != v1alpha1.Success || !s.Changed || f.content("once") != "db-1" {
		t.Errorf("status %+v, file %q", s, f.content("once"))
	}
	if !strings.Contains(out.String(), "changed   "+name+"\n") {
		t.Errorf("it prints %q", out.String())
	}
}
