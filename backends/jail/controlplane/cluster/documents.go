package cluster

import (
	"bytes"
	"encoding/json"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

func encode(document any) []byte {
	data, _ := json.Marshal(document) // cannot fail, because documents consist of plain data

	return data
}

// same reports whether two documents have the same JSON encoding. It compares them as they are stored, so an empty list
// equals an omitted list.
func same(a, b any) bool { return bytes.Equal(encode(a), encode(b)) }

// list returns the status of every object, ordered by name.
func list[Object, Status any](objects map[string]Object, status func(Object) Status) []Status {
	all := make([]Status, len(objects))
	for i, name := range state.SortedKeys(objects) {
		all[i] = status(objects[name])
	}

	return all
}

// owner returns the service name within the name of a replica, such as "web" for "web-0". It
// returns "" if the name does not have that form.
func owner(jail string) string {
	service, _, _ := apijail.SplitReplicaName(jail)
	return service
}

// checkCycle rejects a service or a jail whose dependsOn would form a cycle.
func checkCycle(cluster *state.State, name string, spec *apijail.Spec) error {
	dependenciesOf := func(other string) []apijail.Dependency { return specOf(cluster, other).DependsOn }

	cycle := apijail.FindCycle(name, spec.DependsOn, dependenciesOf)
	if cycle == nil {
		return nil
	}

	return jailapi.Invalid.Errorf(
		"dependsOn: these workloads would wait for each other: %s: remove one of the dependencies",
		strings.Join(cycle, " -> "))
}

// specOf returns the template of the named service, or else the spec of the named jail. It returns an empty spec if
// neither exists.
func specOf(cluster *state.State, name string) *apijail.Spec {
	if service := cluster.Services[name]; service != nil {
		return &service.Document.Spec.Template
	}

	if jail := cluster.Jails[name]; jail != nil {
		return &jail.Document.Spec
	}

	return new(apijail.Spec)
}

func checkBridge(name string) error {
	if name != "" && name != apijail.DefaultBridge {
		return jailapi.Invalid.Errorf("network.bridge: a cluster only routes %s: remove the field",
			apijail.DefaultBridge)
	}

	return nil
}

// serviceProblem returns why a node cannot serve the virtual IP of a service, or "".
func serviceProblem(node *state.Node, service string) string {
	return node.Report.Errors["service/"+service]
}
