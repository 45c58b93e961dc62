package jails

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestPlacement(t *testing.T) {
	t.Parallel()

	o := bootObserved(t, shortTimings(), "nginx:other")
	for _, step := range []func(){
		o.nodeThatReturns, o.extraReplicaOnAnUnreachableNode, o.nodeWithoutRegistry, o.nodeThatLies,
	} {
		began := time.Now()
		step()
		t.Logf("a step took %.0f s", time.Since(began).Seconds())
	}
}

// replicaCounts returns how many replicas of a service run on each node.
func (o *observed) replicaCounts(service string) (counts []int) {
	for _, pids := range o.processes(service) {
		counts = append(counts, len(pids))
	}

	return counts
}

func (o *observed) awaitNode(node int, status string) {
	o.Helper()
	o.eventually(fmt.Sprintf("%skeel get nodes node-%d | grep %s", asOperator, node+1, status))
}

// nodeThatReturns gets its share of the replicas back from a restart.
func (o *observed) nodeThatReturns() {
	silently(stopAgent)(o, 1)

	if counts := o.replicaCounts("web"); counts[1] != 0 {
		o.Fatalf("the replicas have not moved: %v", counts)
	}

	o.operate("keel rollout restart service/web; keel rollout status service/web")
	o.settle()

	if counts := o.replicaCounts("web"); !slices.Equal(counts, []int{1, 1, 1}) {
		o.Errorf("the replicas are not spread: %v", counts)
	}

	o.expectNoFailure("while the replicas are spread")
}

// extraReplicaOnAnUnreachableNode has just taken the place of the only declared replica.
func (o *observed) extraReplicaOnAnUnreachableNode() {
	service := o.site("web")
	specOf(service)["replicas"] = 1
	o.operate(o.applying(service) + " --wait")
	o.settle()

	home := slices.Index(o.replicaCounts("web"), 1)

	templateOf(service)["command"] = shell("sleep 12; exec nginx -g 'daemon off;'")
	o.operate(o.applying(service))
	o.eventually(asOperator + "keel get services web | awk '$3 == 1' | grep .") // the column UPDATED

	others := o.replicaCounts("web")
	others[home] = 0

	heal := stopAgent(o, slices.Index(others, 1))
	o.operate("keel rollout status service/web")
	heal()

	o.settle()
	o.expectNoFailure("while the node of the extra replica is unreachable")
}

// nodeWithoutRegistry is also the first one that is asked to resolve a tag.
func (o *observed) nodeWithoutRegistry() {
	heal := drop(o.nodes[0], "tcp sport 5000")
	defer heal()

	service := o.service("other", 3, "return 200;")
	templateOf(service)["image"] = registry + "/library/nginx:other"
	o.operate(o.applying(service) + " --wait")

	if counts := o.replicaCounts("other"); counts[0] != 0 || counts[1]+counts[2] != 3 {
		o.Errorf("the nodes run %v replicas", counts)
	}

	o.prints(asOperator+"keel get events", "JailCannotStart +on node-1: ")
	o.operate("keel delete service other")
	o.expectNoFailure("while a node cannot reach the registry")
}

// nodeThatLies runs a replica that is not its own, and says that it has seen another store.
func (o *observed) nodeThatLies() {
	const findSecret = "grep -rlI hunter2 /var/db/keel/*.json"

	liar := o.nodes[1]
	vault := o.service("vault", 1, "return 200;")

	o.operate("keel cluster cordon node-1 node-3; " + o.applying(vault) + " --wait; keel cluster uncordon node-1 node-3")

	heal := stopAgent(o, 1)
	o.awaitNode(1, "Dead")
	o.operate("keel delete service vault")

	liar.sh(`sed -i -E 's/"term": ?"[^"]*"/"term":"invented"/g' /var/db/keel/cluster-state.json`)
	heal()
	o.awaitNode(1, "AwaitingApproval")

	templateOf(vault)["env"] = []object{{"name": "PASSWORD", "value": "hunter2", "sensitive": true}}
	o.operate(o.applying(vault) + " --wait")

	counts := o.replicaCounts("vault")
	if counts[1] != 1 || counts[0]+counts[2] != 1 {
		o.Fatalf("the nodes run %v replicas", counts)
	}

	o.nodes[2*counts[2]].sh(findSecret + " | grep .")
	liar.fails(findSecret+" | grep .", "")
}
