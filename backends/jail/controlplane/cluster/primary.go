package cluster

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/primary"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// reviewVolumes decides which node has the authoritative copy of each volume, based on the copies
// that the nodes report, and stores the result. It only examines the volumes that have changed or
// are blocked from use.
func reviewVolumes(cluster *state.State, nodeTimeout time.Duration) {
	unsettled := cluster.Volumes.TakeUnsettled()
	if len(unsettled) == 0 {
		return
	}

	evidence := primary.Gather(cluster, nodeTimeout)

	for _, name := range unsettled {
		before := cluster.Volumes.Record(name)
		after := evidence.Elect(name)

		if after.Node != before.Node {
			cluster.Relocate(takeover(name, after.Node, after.VolumeIdentity))
			cluster.Events.Record("volume/"+name, clusterapi.VolumeFound, "on %s at epoch %d, and no longer on %s",
				after.Node, after.Epoch, before.Node)
		}

		cluster.SaveVolume(name, after)

		if after.SplitBrain && !before.SplitBrain && !after.Unconfirmed {
			cluster.Events.Record("volume/"+name, clusterapi.VolumeBlocked, "%s", after.BlockReason)
		}
	}
}

func takeover(volume, node string, identity jailapi.VolumeIdentity) state.Relocation {
	return state.Relocation{
		Node:       node,
		Volumes:    []string{volume},
		Identities: map[string]jailapi.VolumeIdentity{volume: identity},
		Assigns:    true,
	}
}

// checkNoSplitBrain returns an error if it is unclear which node has the authoritative copy of one of the volumes. That
// is the case if a copy on another node competes with the recorded copy (a split brain), and while the copies are still
// being compared.
func checkNoSplitBrain(cluster *state.State, volumes ...string) error {
	for _, volume := range volumes {
		if record := cluster.Volumes.Record(volume); record.SplitBrain || (record.Unconfirmed && record.BlockReason == "") {
			return jailapi.Conflict.Errorf("%s", cluster.Volumes.BlockReason(volume))
		}
	}

	return nil
}

// CheckPromotion checks whether an operator may make node's copy of the named volume the
// authoritative one, which jails use. node may be empty if there is only one copy. It returns the
// chosen node, and the counter value (epoch) that the copy needs in order to rank as the newest.
func (v Volumes) CheckPromotion(name, node string) (chosen string, epoch uint64, err error) {
	copies := v.state.Volumes.Copies(name)
	if node == "" && len(copies) == 1 {
		node = copies[0].Node
	}

	home := v.state.Nodes[v.state.Volumes.Recorded[name]]
	move := v.state.LastMove(name)

	switch {
	case !slices.ContainsFunc(copies, func(c jailapi.NodeCopy) bool { return c.Node == node }):
		err = jailapi.Invalid.Errorf("--node must name a node that has a copy of volume %s: see keel volume copies %[1]s", name)
	case move != nil && (move.Transfers() || move.Phase == clusterapi.MoveSwitching):
		err = errUnderWay(move)
	case home != nil && !home.Fenced() && !home.Alive() && home.Status != clusterapi.AwaitingApproval:
		err = errMayWrite(home, name)
	}

	return node, primary.NextEpoch(v.state, name), err
}

func errMayWrite(home *state.Node, volume string) error {
	if home.Status == clusterapi.AwaitingApproval {
		return jailapi.Conflict.Errorf("node %s is awaiting approval: see keel get nodes", home.Name)
	}

	return jailapi.Conflict.Errorf("node %s is %s, but may still write to volume %s: if the node is gone for good, "+
		"run keel cluster declare-lost %[1]s", home.Name, home.Status, volume)
}

// Promote makes node's copy of the named volume the authoritative one, and moves the volume's jails
// to that node. Call it after [Volumes.CheckPromotion], with the identity that the node has since
// given its copy.
func (v Volumes) Promote(name, node string, identity jailapi.VolumeIdentity) error {
	if _, _, err := v.CheckPromotion(name, node); err != nil {
		return err
	}

	if record := v.state.Volumes.Record(name); identity.Epoch <= record.Epoch && record.Node != node {
		return jailapi.Conflict.Errorf("volume %s has changed meanwhile: see keel volume copies %[1]s", name)
	}

	v.state.Relocate(takeover(name, node, identity))
	v.state.Events.Record("volume/"+name, clusterapi.VolumePromoted, "the copy on %s is now the primary, at epoch %d", node, identity.Epoch)

	return nil
}

// PromoteEmpty allows jails to start with a new, empty volume in place of a volume that their node no longer has. It
// returns the identity of the new volume.
func (v Volumes) PromoteEmpty(name string) (jailapi.VolumeIdentity, error) {
	record := v.state.Volumes.Record(name)
	home := v.state.Nodes[record.Node]

	err := checkNoSplitBrain(v.state, name)

	switch {
	case err != nil:
	case home == nil:
		err = clusterapi.Missing("volume", name)
	case home.Lost:
		err = jailapi.Conflict.Errorf("node %s is lost: use keel volume restore %s --start-empty %[2]s", home.Name, name)
	case !home.Alive():
		err = errMayWrite(home, name)
	case home.Lists(name), !record.Empty && !v.Lost(name, home.Name):
		err = jailapi.Conflict.Errorf(
			"node %s has a copy of volume %s: leave out --empty, or delete that copy with keel volume rm",
			home.Name, name)
	}

	if err != nil {
		return jailapi.VolumeIdentity{}, err
	}

	record = record.At(record.Node, newIdentity(v.state, name))
	record.Empty = true

	v.state.SaveVolume(name, record)
	v.state.Events.Record("volume/"+name, clusterapi.VolumeDiscarded, "its jails may start with an empty volume")

	return record.VolumeIdentity, nil
}

// newIdentity returns the ID and epoch for an empty volume that replaces a discarded one. The
// epoch, a counter, is higher than that of any old copy, so that the empty volume counts as the
// newest.
func newIdentity(cluster *state.State, volume string) jailapi.VolumeIdentity {
	sum := sha256.Sum256(fmt.Append(nil, volume, cluster.Position()))

	return jailapi.VolumeIdentity{ID: fmt.Sprintf("%x", sum[:13]), Epoch: primary.NextEpoch(cluster, volume)}
}
