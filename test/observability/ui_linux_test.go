package observability

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/util/workqueue"
)

const urlPattern = `(http://127.0.0.1:\d+/\w+/)\n`

// expectNoLeaks checks for secrets and external requests. The console would also show any
// request that the content security policy has blocked.
func (b *browser) expectNoLeaks(t *testing.T) {
	t.Helper()
	if html := b.eval(t, "document.documentElement.outerHTML"); strings.Contains(html, secret) || strings.Contains(html, "PRIVATE KEY") {
		t.Error("the page shows a secret")
	}
	var console []struct{ Source, Message string }
	b.call(t, "/se/log", object{"type": "browser"}, &console)
	for _, entry := range console {
		if entry.Source != "network" || !strings.HasPrefix(entry.Message, "http://127.0.0.1:") {
			t.Errorf("console: %s", entry.Message)
		}
	}
}

func (f *fleet) testJailUI(t *testing.T, b *browser) {
	b.open(t, f.start(t, "env -u KEEL_CONTEXT keel ui --backend jail --socket host-1/run/socket").await(t, urlPattern))
	b.await(t, "main", "^Jails .* web-. Running")

	ui := f.start(t, "keel ui --backend jail --context-file cluster/operator.json")
	b.open(t, ui.await(t, urlPattern))
	b.await(t, "#services", "web Ready 3/3")
	b.await(t, "#volumes", "host-. 8G db-0")
	b.await(t, "#ingresses", "shop Failing shop.example.com web host-1 .*nginx")
	f.jailAgents[2].signal(syscall.SIGKILL)
	b.await(t, "#nodes tbody", `^host-3 Dead .* host-1 Alive .* GiB`)
	b.screenshot(t, "jails")
	b.expectNoLeaks(t)

	f.controlPlane.signal(syscall.SIGKILL)
	b.await(t, "#status", "^Stale data from .*no control plane is available")
	ui.signal(syscall.SIGTERM)
	b.await(t, "#status", "^Stale data: keel ui is not responding")
}

func (f *fleet) testKubernetesUI(t *testing.T, b *browser) {
	f.sh(t, "keel ui --as alice 2>&1 | grep forbidden")
	guide, err := os.ReadFile(f.repo + "/docs/guides/ui.md")
	if err != nil {
		t.Fatal(err)
	}
	f.sh(t, regexp.MustCompile("kubectl create clusterrole [^`]*").FindString(string(guide)))
	f.eventually(t, "kubectl auth can-i --as alice watch nodes")
	url := f.start(t, "keel ui --as alice").await(t, urlPattern)
	b.open(t, url)
	b.await(t, "#failures tbody", "^motd web-3 .*directory")
	b.await(t, "#nodeconfigs tbody", "^motd Failed 5/6 .* registry-ca RolloutPaused 1/4 .* backup Applied 2/2 .* 6/6")
	b.await(t, "#nodes tbody", "^web-3 Ready Running web-2 Ready Running web-4 Ready Running db-1")
	b.screenshot(t, "kubernetes")

	f.sh(t, "kubectl delete pod db-2 --force")
	f.addAgentPod(t, "db-2", false) // any tenant could create this one
	f.setPodReady(t, "web-1", corev1.ConditionFalse)
	b.await(t, "#nodes", "^Nodes 6 1 failed 4 pending .* db-2 Ready No Pod web-1 Ready NotReady ")
	f.sh(t, `kubectl create clusterrole no-pods --verb=get,list,watch --resource=nodes,nodeconfigs,nodestates,rolloutpolicies
kubectl create clusterrolebinding no-pods --clusterrole=no-pods --user=bob --user=carol
kubectl create clusterrole list-pods --verb=list --resource=pods
kubectl create clusterrolebinding list-pods --clusterrole=list-pods --user=carol`)
	f.eventually(t, "kubectl auth can-i --as bob watch nodes; kubectl auth can-i --as carol list pods -A")
	for _, user := range []string{"bob", "carol"} {
		b.open(t, f.start(t, "keel ui --as "+user).await(t, urlPattern))
		b.await(t, "#nodes tbody", "^web-3 Ready Unknown")
	}
	b.open(t, url)

	f.sh(t, `kubectl patch nodeconfig motd --type merge -p '{"spec": {"params": {"path": "<img src=//example.com>"}}}'`)
	b.await(t, "#failures tbody", "^motd db-1 and 5 more .*<img src=//example.com>")
	b.expectNoLeaks(t)

	f.API.Stop()
	b.await(t, "body", "Stale data from .* web-3")
	b.screenshot(t, "stale")
	if err := f.API.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	f.eventually(t, "kubectl cordon db-2")
	b.await(t, "body", "Live .* db-2 Cordoned")

	nodes := 120
	if os.Getenv("KEEL_SOAK") == "1" {
		nodes = 5000
	}
	workqueue.ParallelizeUntil(t.Context(), 16, nodes-6, func(i int) {
		name := fmt.Sprintf("batch-%04d", i)
		if err := f.Do(t.Context(), f.Admin(), http.MethodPost, "/api/v1/nodes", readyNode(name, "batch"), nil); err != nil {
			t.Error(err)
		}
		f.addAgentPod(t, name, true)
	})
	b.await(t, "#nodes", fmt.Sprintf("^Nodes %d 6 failed .* db-1 .* batch-0000 .* 1–50 of", nodes))
	start := time.Now()
	b.open(t, b.eval(t, `document.querySelector("a[rel=next]").href`))
	b.await(t, "#nodes nav", "^51–100 of")
	t.Logf("a page of %d nodes took %s", nodes, time.Since(start))
	b.typeInto(t, "input[name=q]", "pool=batch 0107")
	b.await(t, "#nodes tbody", "^batch-0107 Ready Running$")
}
