package kubetest

import "testing"

// lookUpPod wraps the CNI plugin ptp.
const lookUpPod = `#!/bin/sh
eval "$CNI_ARGS"
if [ "$CNI_COMMAND" = ADD ] && ! curl -fsm 5 -o /dev/null \
	--cacert /etc/kubernetes/pki/ca.crt --cert /var/lib/kubelet/pki/kubelet-client-current.pem \
	"https://` + APIEndpoint + `/api/v1/namespaces/$K8S_POD_NAMESPACE/pods/$K8S_POD_NAME"; then
	echo '{"code": 999, "msg": "pod not found"}'
	exit 1
fi
exec /usr/lib/cni/plain-ptp
`

// RunCalicoStandIn makes the node's network plugin refuse a sandbox that has no Pod in the API, as Calico does.
func (n *Node) RunCalicoStandIn(t testing.TB) {
	t.Helper()

	n.writeFile(t, "/usr/lib/cni/wrapper", lookUpPod)
	n.Exec(t, "sh", "-ec", "cd /usr/lib/cni; chmod +x wrapper; ln ptp plain-ptp; mv wrapper ptp")
}

// RunK3sStandIn runs the node's kubelet under the name k3s-agent. As on k3s, no process is then named kubelet.
func (n *Node) RunK3sStandIn(t testing.TB) {
	t.Helper()

	n.Exec(t, "sh", "-ec", `mv /usr/local/bin/kubelet /usr/local/bin/k3s-agent
sed -i s,bin/kubelet,bin/k3s-agent, /etc/systemd/system/kubelet.service
systemctl daemon-reload
systemctl restart kubelet`)
}
