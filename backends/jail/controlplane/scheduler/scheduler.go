// Package scheduler decides which jails and Ingresses a jail cluster should place, replace and stop.
//
// Package cluster calls [Decide] with an [Input] in each scheduling pass, and carries out the [Step] values of the
// resulting [Plan]. The scheduler's functions are pure: they change nothing, and return the same result for the same
// input.
//
// The comments in this package use these terms for replicas. A replica is proven once it is ready and, during an
// update, has stayed ready for minReadySeconds. A withdrawn replica has been taken out of rotation, so that it can
// finish its requests before it stops. The extra replica is the one that an update or a drain starts in addition to the
// declared replicas. A copy is an earlier instance of a replica that may still run on the replica's previous node.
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

	// Frozen is true while many nodes are unreachable. Replicas then remain on their nodes, and updates are suspended.
	Frozen bool

	// ErrorTimeout is how long a node may report an error about a jail before the scheduler treats the error as a
	// failure.
	ErrorTimeout time.Duration

	// MinWithdrawal and MaxWithdrawal limit how long a ready replica is out of rotation before it is stopped. After
	// MinWithdrawal, the replica is stopped as soon as all live nodes have received the service's new endpoints. After
	// MaxWithdrawal, it is stopped in any case.
	MinWithdrawal time.Duration
	MaxWithdrawal time.Duration
}

// An Action says what a [Step] does, such as placing a jail on a node.
type Action string

// The actions on jails.
const (
	Place    Action = "place"     // save Step.Jail, which is new, pending, or moving to another node
	Replace  Action = "replace"   // save Step.Jail in place of a replica that is outdated or being evicted
	Stop     Action = "stop"      // tell the node to delete the jail
	Forget   Action = "forget"    // delete the record of a jail that is gone
	Withdraw Action = "withdraw"  // take a replica out of rotation
	Restore  Action = "restore"   // undo Withdraw
	Explain  Action = "explain"   // record Step.Reason as the reason why the jail is waiting
	Shun     Action = "shun"      // record that Step.Node cannot start the jail; Step.Reason says why
	Evict    Action = "evict"     // unassign the jail from the node that cannot start it
	Release  Action = "release"   // send a jail to its node, now that its dependencies are met
	DropCopy Action = "drop copy" // let Step.Node delete its earlier copy of a replica
)

// The actions on services and Ingresses.
const (
	ForgetService Action = "forget service"
	Await         Action = "await" // restart the deadline of an update that waits for a dependency
	// Retire swaps two roles: the extra replica becomes a declared replica, and the old replica Step.Jail becomes the
	// extra replica.
	Retire         Action = "retire"
	CompleteUpdate Action = "complete update"
	FailUpdate     Action = "fail update"     // Step.Reason says why
	PlaceIngress   Action = "place ingress"   // assign the Ingress to Step.Node and Step.Others
	ReleaseIngress Action = "release ingress" // allow the Ingress's node to order the certificate
	ForgetIngress  Action = "forget ingress"
	ExplainIngress Action = "explain ingress"
)

// A Step is one change that the scheduler asks for, such as "place web-0 on node-2". Name is the jail, service or
// Ingress to change.
type Step struct {
	Action Action
	Name   string
	Node   string      // the destination; empty if Place or Replace leaves the jail pending
	Reason string      // why the object has to wait, or what has failed
	Jail   *state.Jail // for Place and Replace, the next generation; for Shun, the jail that failed

	Others []string // see state.IngressRecord

	TimedOut bool // for FailUpdate: the deadline passed, so Reason does not name the underlying cause
}

// A Plan lists steps in the order in which they must be carried out, because a later step may use capacity that an
// earlier step frees. The state is valid after every step, so a plan may be interrupted at any point.
type Plan []Step

// Decide returns the next steps towards the declared state. It skips the services that need no change (see [Settled]),
// so its cost depends on what has changed rather than on the number of replicas in the cluster.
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

// Misfit returns why a node cannot run a jail, such as "insufficient memory", or "" if the jail fits. If an older
// version of the jail is on the node, the resources of that version are treated as free. Misfit does not check the
// node's status, or whether the agent is new enough for the jail.
func Misfit(cluster *state.State, node *state.Node, jail *state.Jail) string {
	return misfit(newHost(node), jail, newDraft(cluster).homes(jail))
}
