package release

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/kyaml/filesys"
	"sigs.k8s.io/kustomize/kyaml/kio"
	"sigs.k8s.io/kustomize/kyaml/yaml"

	"github.com/tlspu/keel/test/support/parts"
)

func templateArgs(t *testing.T, flags string) []string {
	t.Helper()
	parts.Need(t, "helm")
	trackInputs(t, "deploy", "test/release/testdata")
	return strings.Fields("template keel " + repoRoot + "deploy/chart -n keel-system " + flags)
}

func render(t *testing.T, flags string) map[string]*yaml.RNode {
	t.Helper()
	nodes, err := kio.FromBytes([]byte(run(t, ".", parts.Path("helm"), templateArgs(t, flags)...)))
	if err != nil {
		t.Fatal(err)
	}
	objects := map[string]*yaml.RNode{}
	for _, n := range nodes {
		objects[objectID(n)] = n
	}
	return objects
}

func objectID(n *yaml.RNode) string { return n.GetKind() + "/" + n.GetNamespace() + "/" + n.GetName() }

func toMap(t *testing.T, n *yaml.RNode) map[string]any {
	t.Helper()
	m, err := n.Map()
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// By default, the chart only labels what an uninstallation removes.
func TestChart_matchesKustomization(t *testing.T) {
	for flags, dirs := range map[string][]string{"": {"."}, "--set kata.enabled=true,kata.createNamespace=false": {".", "kata"}} {
		got, want := map[string]any{}, map[string]any{}
		for id, n := range render(t, flags) {
			got[id] = toMap(t, n)
		}
		for _, dir := range dirs {
			built, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(filesys.MakeFsOnDisk(), repoRoot+"deploy/kubernetes/"+dir)
			if err != nil {
				t.Fatal(err)
			}
			for _, n := range built.ToRNodeSlice() {
				if n.GetKind() == "CustomResourceDefinition" {
					if n.GetAnnotations()["helm.sh/resource-policy"] != "keep" {
						t.Errorf("Helm could delete %s after kubectl has replaced it", n.GetName())
					}
				} else if err := n.PipeE(yaml.SetLabel("app.kubernetes.io/instance", "keel")); err != nil {
					t.Fatal(err)
				}
				want[objectID(n)] = toMap(t, n)
			}
		}
		delete(want, "Namespace//keel-system")
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("with %q (-kustomize +helm):\n%s", flags, diff)
		}
	}
}

func TestChart_values(t *testing.T) {
	objects := render(t, "-n ops -f testdata/values.yaml")
	for id, n := range objects {
		if n.GetKind() == "CustomResourceDefinition" || strings.Contains(n.MustString(), "keel-system") {
			t.Errorf("%s is a CRD, or refers to the default namespace", id)
		}
	}
	const (
		agent, controller, kata = "DaemonSet/ops/keel-node-agent", "Deployment/ops/keel-controlplane", "DaemonSet/5spot-system/keel-kata-agent"
		pod, container          = "spec.template.spec.", "spec.template.spec.containers.0."
	)
	for _, tt := range []struct{ id, path, want string }{
		{agent, container + "image", `^example.com:5000/keel@sha256:a{64}\n`},
		{agent, container + "args", `(?s)^- node-agent\n.*- --status=node\n$`},
		{agent, container + "env.[name=KEEL_NODE_AGENT_SOURCE_NAMESPACES]", `^name: \w+\nvalue: ops,site\n$`},
		{agent, container + "env.[name=KEEL_NODE_AGENT_NODE_NAME]", `spec.nodeName`},
		{agent, pod + "nodeSelector", `os: linux\npool: a`},
		{agent, "spec.template.metadata", `(?s)scrape: "true".*name: keel-node-agent\s+team: ops`},
		{controller, "spec.replicas", `^0`},
		{controller, container + "env", `HOST\s+value: api.example.com`},
		{controller, pod + "dnsPolicy", `^Default`},
		{"ValidatingAdmissionPolicyBinding//keel-require-rollout", "spec.validationActions", `Deny`},
		{controller, container + "imagePullPolicy", `Always`},
		{controller, container + "resources", `limits:\s+memory: 2Gi\s+requests:`},
		{controller, pod + "tolerations", `(?s)not-ready.*dedicated`},
		{kata, pod + "imagePullSecrets", `name: registry`},
		{kata, container + "env", `(?s)HOST\s+value: api.example.com.*PORT\s+value: "6443"`},
		{"Namespace//5spot-system", "metadata.annotations", `resource-policy: keep`},
	} {
		field, err := objects[tt.id].Pipe(yaml.Lookup(strings.Split(tt.path, ".")...))
		if err != nil {
			t.Fatal(err)
		}
		expectMatch(t, field.MustString(), tt.want)
	}
}

func TestChart_rejectsBadInput(t *testing.T) {
	for flags, want := range map[string]string{
		"--set nodeAgent.extraArg=x":                    "extraArg",
		"--set image.repository=keel:v1":                "image.repository",
		"--set apiServer.host=example.com:6443":         "apiServer.host",
		"--set-string kata.enabled=false":               "kata.enabled",
		"--kube-version 1.31.0":                         "kubeVersion",
		"--set crds.install=null":                       "install",
		"--set nodeAgent=null":                          "nodeAgent",
		"--set nodeAgent.resources.requests.memroy=1Gi": "memroy",
		"--set controller.extraTolerations[0].keyy=a":   "keyy",
		"-n 123":         "as a string",
		"-n default":     "could read the Secrets",
		"-n kube-system": "could read the Secrets",
	} {
		out, err := exec.CommandContext(t.Context(), parts.Path("helm"), templateArgs(t, flags)...).CombinedOutput()
		if err == nil {
			t.Errorf("%s was accepted", flags)
			continue
		}
		expectMatch(t, string(out), want)
	}
}
