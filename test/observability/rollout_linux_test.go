package observability

import (
	"fmt"
	"syscall"
	"testing"
)

// testRolloutStatus checks that keel rollout never takes an outdated status for success. It
// leaves the cluster without a controller.
func (f *fleet) testRolloutStatus(t *testing.T) {
	expectExit := func(code int, args string) {
		t.Helper()
		f.sh(t, fmt.Sprintf("set +e; keel rollout %s; test $? = %d", args, code))
	}
	patch := func(target, change string) {
		f.sh(t, "kubectl -n keel-system patch --type merge "+target+" -p '"+change+"'")
	}
	f.sh(t, `printf one >db-1/data; kubectl label node db-1 data=yes; kubectl -n keel-system create configmap data --from-literal=value=one
kubectl apply -f - <<END
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata: {name: data}
spec:
  type: file
  params: {path: /data, content: "{{ .ConfigMaps.c.value }}", mode: "0644"}
  configMaps: [{namespace: keel-system, name: data, as: c}]
  secrets: [{namespace: keel-system, name: backup, as: s}]
  nodeSelector: {matchLabels: {data: "yes"}}
  rollout: {paused: true}
END`)
	expectExit(0, "status data --timeout 2m")

	for target, field := range map[string]string{"configmap/data": "data", "secret/backup": "stringData"} {
		f.nodeAgents[0].signal(syscall.SIGSTOP)
		patch(target, `{"`+field+`": {"other": "x"}}`)
		expectExit(13, "status data --watch=false")
		expectExit(13, "plan data --timeout 1ms")
		f.nodeAgents[0].signal(syscall.SIGCONT)
		expectExit(0, "status data --timeout 2m")
	}

	f.controller.signal(syscall.SIGKILL)
	f.sh(t, "kubectl label node db-2 data=yes")
	expectExit(13, "status data --watch=false")
	patch("configmap/data", `{"data": {"value": null}}`)
	expectExit(3, "plan data")
	f.sh(t, "kubectl delete nodeconfig data")
}
