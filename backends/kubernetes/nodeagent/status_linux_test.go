package nodeagent

import (
	"net/http"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/kubetest"
)

func TestAgent_statusTracksBootAndData(t *testing.T) {
	const name = "tracked"
	w := newDebugFixture(t, kubetest.Shared(t))
	proceed := make(chan struct{}, 1)
	defer close(proceed)
	*w.Handler.Hold = func() { <-proceed }
	await := func(reason v1alpha1.Reason, bootID string) {
		t.Helper()
		w.until(t, string(reason), func() bool { s, _ := w.status(t, name); return s.Reason == reason && s.BootID == bootID })
	}
	w.object(t, "configmaps/tracked", body{"data": body{"text": "one"}})
	w.apply(t, name, body{
		"type": "setting", "params": body{"path": "/etc/tracked", "value": "{{ .ConfigMaps.it.text }}"},
		"configMaps": []body{{"namespace": "default", "name": name, "as": "it"}},
	})
	proceed <- struct{}{}
	w.start(t)
	await(v1alpha1.ReasonApplied, "")

	w.patchNode(t, "/status", body{"status": body{"nodeInfo": body{"bootID": "second"}}})
	await(v1alpha1.ReasonApplied, "second")
	w.until(t, "a static NodeConfig", func() bool { s, _ := w.status(t, sentinel); return s.BootID == "second" })

	spread := func() time.Duration { return w.agent.backend.spread(name, trigger{interval: time.Hour}) }
	if spread() < time.Second {
		t.Fatal("no spread for a cluster of unknown size")
	}
	w.do(t, http.MethodPatch, nodeConfigs+"/"+name+"/status", body{"status": body{"counts": v1alpha1.NodeCounts{Matched: 2}}})
	w.until(t, "a short spread for two nodes", func() bool { return spread() < time.Second })

	w.object(t, "configmaps/tracked", body{"data": body{"text": "two"}})
	await(v1alpha1.ReasonOutdated, "second")
	proceed <- struct{}{}
	await(v1alpha1.ReasonApplied, "second")

	w.patchNode(t, "/status", body{"status": body{"conditions": []body{{"type": "Ready", "status": "Unknown"}}}})
	w.until(t, "no spread on an unready Node", func() bool { return spread() == 0 })
}
