// Package scheduler decides what a jail cluster should place, replace and stop.
//
// Its functions are pure: they read an input, change nothing, and return the same result for the
// same input. The caller carries out the [Plan].
package scheduler

import (
	"slices"
	"time"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// An Input is everything that [Decide] reads: the cluster's state, the time and the timeouts.
type Input struct {
	State *state.State
	Now   time.Duration // on the clock of state.State.Now

	// Frozen keeps replicas on their nodes and suspends updates, because many nodes are unreachable.
	Frozen bool

	// ErrorTimeout is how long a node may report an error about a jail before that counts as a failure.
	ErrorTimeout time.Duration

	// A ready replica is out of rotation for at least MinWithdrawal before it stops. It then stops
	// as soon as all nodes have its service's endpoints, and at the latest after MaxWithdrawal.
	MinWithdrawal time.Duration
	MaxWithdrawal time.Duration
}

// An Action says what a [Step] does, such as placing a jail on a node.
type Action string

// The actions on jails.
const (
	Place    Action = "place"     // save Step.Jail, which is new, pending, or must leave its node
	Replace  Action = "replace"   // save Step.Jail in place of a replica that is outdated or being evicted
	Stop     Action = "stop"      // tell the node to delete the jail
	Forget   Action = "forget"    // delete the record of a jail that is gone
	Withdraw Action = "withdraw"  // give a replica no new connections
	Restore  Action = "restore"   // undo Withdraw
	Explain  Action = "explain"   // record Step.Reason
	Shun     Action = "shun"      // record that Step.Node cannot start the jail, for Step.Reason
	Evict    Action = "evict"     // take the jail from the node that cannot start it
	Release  Action = "release"   // send its node a jail that has waited for its dependencies
	DropCopy Action = "drop copy" // let Step.Node delete its earlier copy of a replica
)

// The actions on services and Ingresses.
const (
	ForgetService  Action = "forget service"
	Await          Action = "await"  // restart the deadline of an update that waits for a dependency
	Retire         Action = "retire" // make Step.Jail the extra replica, and the extra one a declared one
	CompleteUpdate Action = "complete update"
	FailUpdate     Action = "fail update"     // for Step.Reason
	PlaceIngress   Action = "place ingress"   // on Step.Node and Step.Others
	ReleaseIngress Action = "release ingress" // its first certificate may be ordered
	ForgetIngress  Action = "forget ingress"
	ExplainIngress Action = "explain ingress"
)

// A Step is one change that the scheduler asks for, such as "place web-0 on node-2". Name is the jail, service or
// Ingress to change.
type Step struct {
	Action Action
	Name   string
	Node   string      // the destination; empty if a placed jail has to wait for one
	Reason string      // why it has to wait, or what has failed
	Jail   *state.Jail // the next generation, for Place and Replace; for Shun, the one that has failed

	Others []string // see state.IngressRecord

	TimedOut bool // a failed update has reached its deadline, so Reason is not the cause
}

// A Plan lists steps in the order in which they must be carried out. Every prefix of it leads to a
// valid state, and later steps may use the room that earlier ones make.
type Plan []Step

// Decide returns the next steps towards the declared state. It skips settled services, so its cost
// depends on what has changed rather than on the number of replicas in the cluster.
func Decide(input Input) Plan {
	draft := newDraft(input.State)

	draft.decideIngresses()
	draft.decideStandaloneJails(input)

	var unsettled []string
	for name, service := range input.State.Services {
		if !service.Settled {
			unsettled = append(unsettled, name)
		}
	}

	slices.Sort(unsettled)

	for _, name := range unsettled {
		newServiceDraft(draft, input, input.State.Services[name]).decide()
	}

	return draft.plan
}

// Delete returns the plan that starts or completes the deletion of a standalone jail.
func Delete(cluster *state.State, jail *state.Jail) Plan {
	draft := newDraft(cluster)
	draft.remove(jail)

	return draft.plan
}

// Pick returns the best node for a standalone jail, or the reason why none fits.
func Pick(cluster *state.State, jail *state.Jail) (node, reason string) {
	node, rejected := newDraft(cluster).pick(jail, nil)
	if node == "" {
		return "", rejected.String()
	}

	return node, ""
}

// Misfit returns why a node lacks the room or the means to run a jail, or "". The jail may replace
// its own older version there. Whether the agent understands the jail is not considered.
func Misfit(cluster *state.State, node *state.Node, jail *state.Jail) string {
	return misfit(newHost(node), jail, newDraft(cluster).homes(jail))
}
