package kube

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

// After an outage long enough for a long backoff, an edit arrives and a status is sent
// within moments, with few requests.
func TestCluster_recoversSoonAfterAnOutage(t *testing.T) {
	t.Parallel()
	s := kubetest.Start(t, kubetest.Options{})
	s.InstallCRDs(t, "../../../../../deploy/kubernetes/crd")
	s.Node(t, node("n1"))
	c := started(t, s)
	r := c.store(t, ModeMap)
	declare(t, s, "edited", "x")
	known := awaitMetadata(t, c, "edited")
	s.API.Stop()
	stopped := time.Now()
	r.Enqueue("edited", known.UID, statusOf("m", known.Generation))
	await.Until(t, "that both fail shows", func() bool { return c.Err() != nil && r.Err() != nil })
	await.Until(t, "an outage of 20 s", func() bool { return time.Since(stopped) > 20*time.Second })
	starting := time.Now()
	if err := s.API.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	back := time.Now()
	do(t, s, http.MethodPatch, nodeConfigs+"/edited", body{"spec": body{"params": body{"content": "y"}}})
	await.Until(t, "the edit", func() bool { k, _ := c.Metadata("edited"); return k.Generation == 2 })
	edit := time.Since(back)
	await.Until(t, "the status", func() bool { return r.Err() == nil && r.Flush(t.Context()) == nil })
	status := time.Since(back)
	t.Logf("edit after %s, status after %s", edit, status)
	if edit > soon || status > soon {
		t.Errorf("edit after %s, status after %s, want %s at most", edit, status, soon)
	}
	n := 0
	for _, q := range s.Requests(t, stopped) {
		if q.UserAgent == "keel-test/"+t.Name() {
			n++
		}
	}

	// The client probes a starting server every three seconds, and a busy machine starts it slowly.
	if probes := int(back.Sub(starting) / (3 * time.Second)); n-probes > 20 {
		t.Errorf("%d requests", n)
	}
}

// After a restore of etcd, undone changes are undone here too, and new changes arrive,
// although the server's versions are lower than the known ones.
func TestCluster_etcdIsRestored(t *testing.T) {
	t.Parallel()
	s := kubetest.Start(t, kubetest.Options{})
	s.InstallCRDs(t, "../../../../../deploy/kubernetes/crd")
	s.Node(t, node("n1"))
	declare(t, s, "edited", "x")
	restore := s.Backup(t)
	c := started(t, s)
	awaitMetadata(t, c, "edited")
	do(t, s, http.MethodPatch, nodeConfigs+"/edited", body{"spec": body{"params": body{"content": "y"}}})
	for i := range 50 { // keeps the versions from catching up
		declare(t, s, fmt.Sprint("undone-", i), "x")
	}
	await.Until(t, "everything", func() bool {
		k, _ := c.Metadata("edited")
		_, last := c.Metadata("undone-49")
		return k.Generation == 2 && last
	})
	restore()
	declare(t, s, "new", "x")
	await.Until(t, "what the backup holds", func() bool {
		k, _ := c.Metadata("edited")
		_, undone := c.Metadata("undone-0")
		_, existing := c.Metadata("new")
		return k.Generation == 1 && !undone && existing
	})
	do(t, s, http.MethodPatch, nodeConfigs+"/edited", body{"spec": body{"params": body{"content": "z"}}})
	await.Until(t, "an edit after it", func() bool { k, _ := c.Metadata("edited"); return k.Generation == 2 })
}

func declare(t *testing.T, s *kubetest.Server, name, content string) {
	t.Helper()
	do(t, s, http.MethodPost, nodeConfigs, body{
		"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "NodeConfig", "metadata": body{"name": name},
		"spec": body{"type": "file", "params": body{"path": "/etc/" + name, "content": content}},
	})
}

// awaitMetadata waits until a NodeConfig is known.
func awaitMetadata(t *testing.T, c *watcher, name string) (k kubesource.Metadata) {
	t.Helper()
	await.Until(t, name, func() (ok bool) { k, ok = c.Metadata(name); return ok })
	return k
}
