package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// NextPhase returns the phase that a move of volumes between nodes should enter next, or the
// current phase if the move has to wait. If the move has to be aborted, the second result says why.
func NextPhase(input Input, move *state.Move) (phase clusterapi.MovePhase, failure string) {
	cluster := input.State
	source := cluster.Nodes[move.From]
	target := cluster.Nodes[move.To]

	hasDone := func(node *state.Node) bool { return node != nil && move.ProgressOf(node).Done }

	switch move.Phase {
	case clusterapi.MoveCopying, clusterapi.MoveStopping:
		return nextTransferPhase(input, move)
	case clusterapi.MoveSwitching, clusterapi.MoveStarting:
		return nextTakeoverPhase(cluster, move)
	case clusterapi.MoveCleaning:
		if source == nil || hasDone(source) {
			return clusterapi.MoveDone, ""
		}
	case clusterapi.MoveReverting:
		if hasDone(source) && hasAll(source, move.Volumes) {
			return clusterapi.MoveDiscarding, ""
		}

		// The source or some of its volumes are gone. The target may have the last copy of the data, so skip the phase
		// that would delete that copy.
		if source == nil || hasDone(source) {
			return clusterapi.MoveFailed, ""
		}
	case clusterapi.MoveDiscarding:
		if target == nil || hasDone(target) {
			return clusterapi.MoveFailed, ""
		}
	}

	return move.Phase, ""
}

func nextTransferPhase(input Input, move *state.Move) (phase clusterapi.MovePhase, failure string) {
	if failure := transferFailure(input, move); failure != "" {
		return clusterapi.MoveReverting, failure
	}

	source := input.State.Nodes[move.From]
	target := input.State.Nodes[move.To]
	if !source.Alive() || !target.Alive() {
		return move.Phase, ""
	}

	_, jails := input.State.Colocated(move.Volumes[0])

	lacksImage := func(jail *state.Jail) bool {
		return jail.Image.Local == "" && !target.Report.Pulls[jail.Image.Ref].Done
	}

	received := move.ProgressOf(target)
	canStop := received.CaughtUp && !slices.ContainsFunc(jails, lacksImage)

	// The target's report alone is not enough, because only the source knows that its jails are gone.
	canSwitch := received.Done && move.ProgressOf(source).Done

	switch {
	case move.Phase == clusterapi.MoveCopying && canStop:
		return clusterapi.MoveStopping, ""
	case move.Phase == clusterapi.MoveStopping && canSwitch:
		return clusterapi.MoveSwitching, ""
	default:
		return move.Phase, ""
	}
}

// transferFailure returns why copying volumes to another node has to be aborted, or "" if it can
// continue.
func transferFailure(input Input, move *state.Move) string {
	cluster := input.State

	for _, name := range []string{move.From, move.To} {
		if failure := nodeFailure(input, move, name); failure != "" {
			return failure
		}
	}

	volumes, jails := cluster.Colocated(move.Volumes[0])

	generations := map[string]uint64{}
	for _, jail := range jails {
		generations[jail.Name()] = jail.Generation
	}

	hasLeftSource := func(volume string) bool {
		return cluster.Volumes.Recorded[volume] != move.From || !cluster.Volumes.HasData(volume)
	}

	sameVolumes := slices.Equal(volumes, move.Volumes) && !slices.ContainsFunc(volumes, hasLeftSource)
	if !sameVolumes || !maps.Equal(generations, move.Jails) {
		return "the volumes or their jails have changed meanwhile"
	}

	if blockReason := blockReasonOf(cluster, volumes); blockReason != "" {
		return blockReason
	}

	target := cluster.Nodes[move.To]
	if !target.Alive() {
		return "" // a new leader has not received the target's first heartbeat yet
	}

	if reason := jailsMisfit(target, jails); reason != "" {
		return fmt.Sprintf("node %s no longer fits: %s", target.Name, reason)
	}

	for _, jail := range jails {
		failure := target.Report.Pulls[jail.Image.Ref].Error
		if failure != "" && move.ProgressOf(target).Step != "" {
			return fmt.Sprintf("node %s cannot pull the image of jail %s: %s", target.Name, jail.Name(), failure)
		}
	}

	return ""
}

func nodeFailure(input Input, move *state.Move, name string) string {
	node := input.State.Nodes[name]
	if node == nil {
		return "node " + name + " was removed"
	}

	progress := move.ProgressOf(node)
	isOverdue := input.Now-max(move.Since, node.Since) >= input.MaxWithdrawal

	switch {
	case node.Status == clusterapi.Unknown:
		return ""
	case !node.Alive():
		return "node " + name + " is " + node.Status
	case progress.Error != "":
		return "node " + name + ": " + progress.Error
	case progress.Step == "" && isOverdue:
		return "node " + name + ": " + cmp.Or(node.Report.Problem, "the node's agent does not act on its assignments")
	default:
		return ""
	}
}

// nextTakeoverPhase returns the next phase of a volume move once the volumes and jails have been
// assigned to the target node. From then on the jails may have written new data there, so the move
// is only reverted if an operator removes that node or discards its volumes. failure then gives the
// reason.
func nextTakeoverPhase(cluster *state.State, move *state.Move) (phase clusterapi.MovePhase, failure string) {
	target := cluster.Nodes[move.To]
	if target == nil {
		return clusterapi.MoveReverting, "node " + move.To + " was removed"
	}

	if move.Phase == clusterapi.MoveSwitching {
		return clusterapi.MoveStarting, ""
	}

	for _, volume := range move.Volumes {
		if cluster.Volumes.Recorded[volume] != move.To || !cluster.Volumes.HasData(volume) {
			return clusterapi.MoveReverting, fmt.Sprintf("volume %s was discarded on node %s", volume, move.To)
		}
	}

	if !target.Alive() || !move.ProgressOf(target).Done || !hasAll(target, move.Volumes) {
		return move.Phase, ""
	}

	if blockReasonOf(cluster, move.Volumes) != "" {
		return move.Phase, ""
	}

	if Unready(cluster, move) == nil || !keepsCopy(cluster.Nodes[move.From], move) {
		return clusterapi.MoveCleaning, ""
	}

	return move.Phase, ""
}

func blockReasonOf(cluster *state.State, volumes []string) (blockReason string) {
	for _, volume := range volumes {
		blockReason = cmp.Or(blockReason, cluster.Volumes.BlockReason(volume))
	}

	return blockReason
}

// Unready returns the first jail that has moved to another node with its volumes and is not ready
// there, or nil.
func Unready(cluster *state.State, move *state.Move) *state.Jail {
	_, jails := cluster.Colocated(move.Volumes[0])

	for _, jail := range jails {
		if !cluster.Ready(jail) {
			return jail
		}
	}

	return nil
}

// keepsCopy reports whether source, the node from which volumes were moved away, may still have an
// old copy of any of them. source is nil if that node was removed.
func keepsCopy(source *state.Node, move *state.Move) bool {
	if source == nil {
		return false
	}

	hasInventory := source.Alive() && source.HasInventory()

	return !hasInventory || listedVolume(source, move.Volumes) != ""
}

func hasAll(node *state.Node, volumes []string) bool {
	return !slices.ContainsFunc(volumes, func(volume string) bool {
		return listedVolume(node, []string{volume}) == ""
	})
}

// listedVolume returns the name of one of the given volumes that the node reports, or "" if it reports none of them.
func listedVolume(node *state.Node, volumes []string) string {
	for _, volume := range node.Report.Volumes {
		if slices.Contains(volumes, volume.Name) {
			return volume.Name
		}
	}

	return ""
}

// Immovable returns why some volumes and their jails cannot leave their node, or "". [state.State.Colocated] lists
// what must move together.
func Immovable(cluster *state.State, source *state.Node, volumes []string, jails []*state.Jail) string {
	if !source.Alive() {
		return fmt.Sprintf("node %s is %s: try again when the node is Alive", source.Name, source.Status)
	}

	for _, jail := range jails {
		if reason := immovableJail(cluster, jail); reason != "" {
			return "jail " + jail.Name() + " " + reason
		}
	}

	if blockReason := blockReasonOf(cluster, volumes); blockReason != "" {
		return blockReason
	}

	for _, name := range volumes {
		// The node's list of volumes may be older than the states of its jails, so a running jail also proves that the
		// volume exists.
		runsOnIt := func(jail *state.Jail) bool {
			isRunning := source.Report.Jails[jail.Name()].Status.Running

			return isRunning && slices.Contains(slices.Collect(jail.BoundVolumes), name)
		}

		exists := hasAll(source, []string{name}) || slices.ContainsFunc(jails, runsOnIt)
		if !exists || !cluster.Volumes.HasData(name) || cluster.Volumes.Recorded[name] != source.Name {
			return fmt.Sprintf("node %s does not have volume %s: see keel get jails", source.Name, name)
		}
	}

	for _, volume := range source.Report.Volumes {
		for _, user := range volume.Jails {
			if slices.Contains(volumes, volume.Name) && hasUnmanagedJail(source, user) {
				return fmt.Sprintf(
					"jail %s uses volume %s, but is not managed by the cluster: delete that jail on its node",
					user, volume.Name)
			}
		}
	}

	return ""
}

func immovableJail(cluster *state.State, jail *state.Jail) string {
	spec := &jail.Document.Spec
	service := cluster.Services[jail.Service]

	// Refuse a move during an update. The target would start the current generation directly, without the trial that an
	// update normally gets.
	isUpdating := service != nil && service.Rollout.State == clusterapi.Progressing
	running := cluster.Nodes[jail.Node].Report.Jails[jail.Name()].Generation

	switch {
	case slices.ContainsFunc(spec.Volumes, func(volume apijail.Volume) bool { return volume.HostPath != "" }):
		return "uses a directory of its host, which cannot be moved: delete the jail first"
	case service == nil && spec.Restart() != apijail.Always:
		return "would run its command a second time on the new node: delete the jail first"
	case jail.FailedUpdate != "":
		return "was rolled back after a failed update: first apply a version that works"
	case jail.Deleting || jail.Waiting || isUpdating:
		return "is being changed: try again when the change is complete"
	case running != 0 && running != jail.Generation:
		return "does not run its current version: see keel get jails " + jail.Name()
	default:
		return ""
	}
}

// PickTarget returns the best node for volumes and jails that must move together, or the reason why none fits. If the
// operator has requested a node, only that node is considered.
func PickTarget(
	cluster *state.State, source *state.Node, volumes []string, jails []*state.Jail, requested string,
) (best, reason string) {
	group := Group{
		Jails:     jails,
		Requested: requested,
		source:    source,
		obstacle:  func(node *state.Node) string { return volumesMisfit(cluster, source, node, volumes) },
	}

	return group.Pick(cluster)
}

func volumesMisfit(cluster *state.State, source, target *state.Node, volumes []string) string {
	for _, move := range cluster.Moves {
		isShared := func(volume string) bool { return slices.Contains(volumes, volume) }

		if move.StepOf(target.Name) != "" && slices.ContainsFunc(move.Volumes, isShared) {
			return "still cleaning up after an earlier move"
		}
	}

	listed := listedVolume(target, volumes)
	switch {
	case target.Report.Platform != source.Report.Platform:
		return "wrong platform"
	case listed != "":
		return "the node already has another volume named " + listed
	default:
		return ""
	}
}

// awaitedMove returns why the update of a service has to wait for a move, or "".
func (d *serviceDraft) awaitedMove() string {
	if len(d.cluster.Moves) == 0 {
		return ""
	}

	for _, index := range state.SortedKeys(d.service.Replicas) {
		if replica := d.service.Replicas[index]; d.cluster.IsMoving(replica) {
			return "waiting for the move of " + replica.Name()
		}
	}

	return ""
}
