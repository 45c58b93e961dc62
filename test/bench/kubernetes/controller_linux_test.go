package kubernetes

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

// BenchmarkController measures the controller with many Nodes, all selected by one
// KataConfig: at rest, while it stamps all Nodes, and at rest again.
func BenchmarkController(b *testing.B) {
	s := serve(b, kubetest.Options{})
	s.Kubectl(b, "", "apply", "-f", filepath.Join(deployed, "kata/namespace.yaml"), "-f", filepath.Join(deployed, "kata/rbac.yaml"),
		"-f", filepath.Join(deployed, "controller/role.yaml"), "-f", filepath.Join(deployed, "controller/rbac.yaml"), "-f", filepath.Join(deployed, "controller/policy.yaml"))
	progress("creating %d Nodes", *kataNodes)
	each(b, *kataNodes, func(i int) error {
		n := usualNode(nodeName(i))
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		if err := s.Do(b.Context(), s.Admin(), http.MethodPost, "/api/v1/nodes", &n, nil); err != nil {
			return err
		}
		return s.Do(b.Context(), s.Admin(), http.MethodPatch, "/api/v1/nodes/"+n.Name+"/status", object{"status": n.Status}, nil)
	})
	a := startController(b, s)
	until(b, "the controller leads", soon, time.Minute, func() bool { return a.metric(b, "leader_election_master_status") == 1 })
	pause(b, 10*time.Second)
	report := func(when string) {
		anonymous, _ := a.memory(b)
		row(fmt.Sprintf("controller with %d Nodes, %s", *kataNodes, when),
			fmt.Sprintf("RssAnon %.1f MiB; %.1f s of CPU time so far", mib(anonymous), a.metric(b, "process_cpu_seconds_total")), "")
	}
	report("at rest")
	began := time.Now()
	create := func(path string, o object) {
		b.Helper()
		if err := s.Do(b.Context(), s.Admin(), http.MethodPost, path, o, nil); err != nil {
			b.Fatal(err)
		}
	}
	create("/api/v1/namespaces/5spot-system/configmaps", object{
		"apiVersion": "v1", "kind": "ConfigMap", "metadata": object{"name": "kata"}, "data": object{"kata-containers.toml": ""},
	})
	create("/apis/keel.tlspu.io/v1alpha1/kataconfigs", object{
		"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "KataConfig", "metadata": object{"name": "kata"},
		"spec": object{"nodeSelector": object{"matchLabels": object{"role": "web"}}, "source": object{"kind": "ConfigMap", "name": "kata"}},
	})
	until(b, "all Nodes have the reference", time.Second, 10*time.Minute, func() bool {
		var unlabelled corev1.NodeList
		err := s.Do(b.Context(), s.Admin(), http.MethodGet, "/api/v1/nodes?limit=1&labelSelector="+url.QueryEscape("role=web,!"+kata.Label), nil, &unlabelled)
		return err == nil && len(unlabelled.Items) == 0
	})
	report(fmt.Sprintf("after a reference for each, written in %.0f s", time.Since(began).Seconds()))
	pause(b, 15*time.Second) // the last status
	since := time.Now()
	pause(b, time.Minute)
	requests := 0
	for _, r := range s.Requests(b, since) {
		if strings.HasPrefix(r.UserAgent, "keel-controlplane") {
			requests++
		}
	}
	report(fmt.Sprintf("at rest again, with %d requests in a minute", requests))
}

// startController starts the built binary with the permissions of the controller.
func startController(b *testing.B, s *kubetest.Server) *agent {
	b.Helper()
	keel, err := filepath.Abs("../../../bin/keel")
	if err != nil {
		b.Fatal(err)
	}
	dir := b.TempDir()
	access := kubeconfig(b, s, dir, nodeName(0))
	text, err := os.ReadFile(access)
	if err == nil {
		err = os.WriteFile(access, []byte(strings.Replace(string(text), "keel-node-agent", "keel-controlplane", 1)), 0o600)
	}
	if err != nil {
		b.Fatal(err)
	}
	ports, err := kubetest.FreePorts(1)
	if err != nil {
		b.Fatal(err)
	}
	addr := fmt.Sprint("127.0.0.1:", ports[0])
	a := startBinary(b, dir, exec.Command(keel, "controlplane", "--backend=kubernetes", "--kubeconfig", access, "--metrics-addr", addr, "--health-addr", "0"))
	await.Until(b, "the metrics server listens", func() bool {
		conn, err := net.Dial("tcp", addr)
		return err == nil && conn.Close() == nil
	})
	return a
}
