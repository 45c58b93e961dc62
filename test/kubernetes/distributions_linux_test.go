package kubernetes

import (
	"os"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

// recipeData serves a runtime, and writes the ConfigMaps of the recipes for containerd.
const recipeData = `cd /srv
sed -i 's/^  rollout:.*/&\n    minReadySeconds: 0/' *.yaml
cp /usr/sbin/runc .; systemd-run busybox httpd -f -p 127.0.0.1:8080 -h /srv
openssl req -x509 -newkey ed25519 -nodes -subj /CN=private -keyout ca.key -out ca.crt

config_map() { printf '%s\n' "--- {apiVersion: v1, kind: ConfigMap, metadata: {name: $1, namespace: keel-system}, data: {$2}}"; }
{
	config_map registry-mirror 'url: "https://mirror.example.com"'
	config_map extra-runtime "url: 'http://127.0.0.1:8080/runc', sha256: '$(sha256sum <runc | cut -c-64)', systemdCgroup: 'true'"
	config_map private-ca "certificate: \"$(sed 's/$/\\n/' ca.crt | tr -d '\n')\""
} >data`

// k3sLayout has no containerd of its own. Its unit copies what k3s reads when it starts.
const k3sLayout = `systemctl mask --now containerd; rm -r /etc/containerd /usr/bin/containerd /usr/bin/ctr
mkdir -p /var/lib/rancher/k3s/agent/etc/containerd
cat >/etc/systemd/system/k3s-agent.service <<END
[Service]
ExecStartPre=-sh -c '{ openssl verify /srv/ca.crt; cat /etc/rancher/k3s/* /var/lib/rancher/k3s/agent/etc/containerd/*; } >/run/k3s.read'
ExecStart=sleep infinity
END
systemctl start k3s-agent`

// TestRecipes_onOtherDistributions applies the recipes for containerd to hosts with the files of EKS and of k3s.
func TestRecipes_onOtherDistributions(t *testing.T) {
	t.Parallel()
	parts.Need(t, "root", "node-root")

	h := machine.Boot(t, machine.Options{
		Root:       "node-root",
		Containers: true,
		Links:      map[string]string{"/usr/bin/keel": parts.Keel(t) + "/keel"},
		Prepare: func(root string) error {
			return os.CopyFS(root+"/srv", os.DirFS(repoRoot+"/deploy/kubernetes/samples/recipes"))
		},
	})

	run := func(script string) string { return h.Exec(t, "sh", "-euc", "cd /srv; "+script) }
	setConfigPath := func(value string) {
		run(`printf 'version = 2\n[plugins."` + criTable + `".registry]\nconfig_path = "` + value + `"\n' >` + containerdConfig)
	}

	run(recipeData)

	setConfigPath("/opt/certs")
	expectMatch(t, run("! keel apply -f data -f registry-mirror.yaml 2>&1"), "another config_path")

	setConfigPath("/etc/containerd/certs.d:/etc/docker/certs.d")
	run("keel apply -f data -f registry-mirror.yaml; grep mirror.example.com /etc/containerd/certs.d/docker.io/hosts.toml")
	expectMatch(t, run("containerd config dump"), "/etc/containerd/certs.d:/etc/docker/certs.d")
	run("keel node prune registry-mirror")

	run(k3sLayout)
	run("keel apply -f data -f private-ca.yaml -f registry-mirror.yaml -f extra-runtime.yaml")
	expectMatch(t, run("cat /run/k3s.read"), `(?s)ca.crt: OK.*docker.io.*https://mirror.example.com.*{{ template "base" . }}.*runtimes.extra`)
}
