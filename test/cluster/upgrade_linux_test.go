package cluster

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/parts"
)

const earlierVersion = "v0.9.0"

// maxPods has only fields that the earlier version knows.
const maxPods = `apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata: {name: max-pods}
spec:
  type: line
  params: {path: ` + kubeletConfig + `, match: '^maxPods:', line: 'maxPods: %d'}
  services: [kubelet.service]
  rollout: {minReadySeconds: 1}
`

// installEarlier installs the earlier version, with its own chart, its own sample and a KataConfig.
func (f *fixture) installEarlier(t *testing.T) {
	earlier := parts.Dir("earlier-keel")

	archive, err := os.ReadFile(earlier + "/image.tar")
	if err != nil {
		t.Fatal(err)
	}

	for _, n := range f.Nodes {
		n.LoadImage(t, archive, image+":"+earlierVersion)
	}

	f.Nodes[0].RunK0sStandIn(t)
	f.writeFile(t, "max-pods.yaml", fmt.Sprintf(maxPods, 100))

	f.run(t, fmt.Sprintf(`%[1]s/tools/release/kubernetes.sh . %[2]s keel
helm install keel ./keel-%[2]s-chart.tgz -n keel-system --create-namespace --wait \
  --set image.repository=%[3]s --set kata.enabled=true
kubectl apply -f %[1]s/deploy/kubernetes/samples/motd.yaml -f max-pods.yaml`, earlier, earlierVersion, image))

	dropIn := "version = 2\n[plugins.\"" + criTable + "\".containerd.runtimes.kata]\n" +
		"runtime_type = \"io.containerd.kata.v2\"\n"
	f.applyKata(t, "kata", "{kubernetes.io/hostname: node-1}", "null", dropIn)

	f.run(t, "kubectl wait nodeconfigs,kataconfigs --all --for=condition=Ready --timeout=3m")
}

// managedState changes when a managed file is written, or when a unit restarts.
func (f *fixture) managedState(t *testing.T) string {
	state := []string{f.Nodes[0].Exec(t, "stat", "-c", "%n %i %z", kataFile, "/run/k0s.starts")}

	for _, n := range f.Nodes {
		state = append(state,
			n.Exec(t, "stat", "-c", "%n %i %z", "/etc/motd", kubeletConfig),
			n.Exec(t, "systemctl", "show", "-p", "InvocationID", "kubelet", "containerd"),
		)
	}

	return strings.Join(state, "\n")
}

func TestUpgrade(t *testing.T) {
	t.Parallel()
	parts.Need(t, "earlier-keel")

	f := newFixture(t, 2)
	f.installEarlier(t)

	before := f.managedState(t)
	stop := f.observe(t)

	f.follow(t, "guides/upgrade.md", "Kubernetes")

	f.run(t, `for set in keel-system/keel-node-agent 5spot-system/keel-kata-agent; do
  kubectl -n ${set%/*} rollout status daemonset ${set#*/}
done`)

	images := f.run(t, "kubectl get pods -A -l app.kubernetes.io/name -o jsonpath='{.items[*].spec.containers[*].image}'")
	if strings.Contains(images, earlierVersion) {
		t.Fatalf("pods of the earlier version remain: %s", images)
	}

	// Once the new agents have applied another NodeConfig, they have also checked the existing ones.
	f.Kubectl(t, `{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: marker},
spec: {type: file, params: {path: /etc/upgraded, content: "yes"}}}`, "apply", "-f", "-")
	f.run(t, "kubectl wait nodeconfigs,kataconfigs --all --for=condition=Ready --timeout=3m")

	if after := f.managedState(t); after != before {
		t.Errorf("the upgrade has changed the nodes from\n%s\nto\n%s", before, after)
	}

	f.writeFile(t, "max-pods.yaml", fmt.Sprintf(maxPods, 101))
	f.run(t, "kubectl apply -f max-pods.yaml; keel rollout status nodeconfig/max-pods")

	for _, n := range f.Nodes {
		expectMatch(t, hostFile(t, n, kubeletConfig), "maxPods: 101")
		f.expectRunsPods(t, n)
	}

	if broken := stop(); len(broken) > 0 {
		t.Errorf("the observer saw an outage of %v", broken)
	}
}
