package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// Volumes indexes the cluster's volumes by name: the recorded node of each, and the copies that nodes report.
type Volumes struct {
	Recorded map[string]string // the node of each volume that a cluster jail has used

	records  map[string]VolumeRecord
	empty    map[string]bool               // see VolumeRecord.Empty
	groups   map[string]string             // the group of each volume that has one
	reported map[string][]jailapi.NodeCopy // includes the volumes of the nodes' local jails
	changed  map[string]bool               // see TakeUnsettled
}

func newVolumes(records map[string]VolumeRecord) Volumes {
	volumes := Volumes{
		Recorded: make(map[string]string, len(records)),
		records:  make(map[string]VolumeRecord, len(records)),
		empty:    map[string]bool{},
		groups:   map[string]string{},
		reported: map[string][]jailapi.NodeCopy{},
		changed:  map[string]bool{},
	}
	for name, record := range records {
		volumes.index(name, record)
	}

	return volumes
}

func (v Volumes) index(name string, record VolumeRecord) {
	v.Recorded[name] = record.Node
	v.records[name] = record
	v.changed[name] = true

	if record.Empty {
		v.empty[name] = true
	} else {
		delete(v.empty, name)
	}

	if record.Group != "" {
		v.groups[name] = record.Group
	}
}

// Record returns the stored record of a volume, or the zero value if there is none.
func (v Volumes) Record(volume string) VolumeRecord { return v.records[volume] }

// Copies returns the copies of the named volume that the nodes have last reported, sorted by node.
func (v Volumes) Copies(volume string) []jailapi.NodeCopy {
	byNode := func(a, b jailapi.NodeCopy) int { return cmp.Compare(a.Node, b.Node) }

	return slices.SortedFunc(slices.Values(v.reported[volume]), byNode)
}

// TakeUnsettled returns the sorted names of the volumes that need to be examined again: those that
// have changed since the last call, and those that are still blocked from use.
func (v Volumes) TakeUnsettled() []string {
	maps.DeleteFunc(v.changed, func(name string, _ bool) bool { return v.Recorded[name] == "" })

	names := SortedKeys(v.changed)
	maps.DeleteFunc(v.changed, func(name string, _ bool) bool { return v.BlockReason(name) == "" })

	return names
}

// BlockReason returns why no jail may start on a volume, or "".
func (v Volumes) BlockReason(volume string) string {
	record := v.records[volume]
	if record.Unconfirmed && record.BlockReason == "" {
		return "the copies of volume " + volume + " are being compared"
	}

	return record.BlockReason
}

// BlockReasonOf returns why a jail may not start on its volumes, or "". Either no jail at all may start on one of the
// volumes, as when two copies compete, or a volume is recorded on another node than the jail's.
func (v Volumes) BlockReasonOf(jail *Jail) string {
	for volume := range jail.BoundVolumes {
		if blockReason := v.BlockReason(volume); blockReason != "" {
			return blockReason
		}

		if node := v.Recorded[volume]; node != "" && node != jail.Node {
			return fmt.Sprintf(
				"volume %s is on node %s, but another volume of the jail is on a different node: see keel volume copies",
				volume, node)
		}
	}

	return ""
}

// GroupNode returns the node that has the volumes of the named group, or "". The volumes of a group must all be on one
// node.
func (v Volumes) GroupNode(group string) (node string) {
	for volume, its := range v.groups {
		if its == group {
			node = max(node, v.Recorded[volume])
		}
	}

	return node
}

// HasData reports whether the volume has been created on its recorded node, and so may contain data.
func (v Volumes) HasData(volume string) bool {
	return v.Recorded[volume] != "" && !v.empty[volume]
}

// Nodes returns the names of the nodes that have a volume. If the volume is assigned to a node,
// that is the only result. Otherwise the result lists, sorted, all nodes that report a copy which
// is not outdated.
func (v Volumes) Nodes(volume string) (nodes []string) {
	if node := v.Recorded[volume]; node != "" {
		return []string{node}
	}

	copies := v.Copies(volume)

	for _, one := range copies {
		replaces := func(other jailapi.NodeCopy) bool {
			return other.ID == one.ID && !other.Pending && (one.Pending || other.Epoch > one.Epoch)
		}

		if !slices.ContainsFunc(copies, replaces) {
			nodes = append(nodes, one.Node)
		}
	}

	return nodes
}

// replaceReported updates the index of copies, given a node's old and new lists of volumes. It reports whether the node
// has gained a copy of a recorded volume.
func (v Volumes) replaceReported(node string, before, after []jailapi.Volume) (hasGained bool) {
	had := make(map[string]bool, len(before))

	for _, volume := range before {
		had[volume.Name] = true
		v.changed[volume.Name] = true

		others := slices.DeleteFunc(v.reported[volume.Name], func(c jailapi.NodeCopy) bool { return c.Node == node })
		if len(others) == 0 {
			delete(v.reported, volume.Name)
		} else {
			v.reported[volume.Name] = others
		}
	}

	for _, volume := range after {
		reported := jailapi.NodeCopy{VolumeCopy: volume.VolumeCopy, Node: node, InUse: len(volume.Jails) > 0}

		v.reported[volume.Name] = append(v.reported[volume.Name], reported)
		v.changed[volume.Name] = true

		hasGained = hasGained || (!had[volume.Name] && v.Recorded[volume.Name] != "")
	}

	return hasGained
}

// ForgetVolume deletes the record of a volume.
func (s *State) ForgetVolume(name string) {
	s.journal.Delete(VolumePrefix + name)
	s.Volumes.notify(name, s.Nodes, s.journal.Revision())

	// Forget the copies on lost nodes too. Otherwise they would block the next volume that gets this name.
	s.Volumes.reported[name] = slices.DeleteFunc(s.Volumes.reported[name], func(c jailapi.NodeCopy) bool { return s.Nodes[c.Node].Lost })

	delete(s.Volumes.Recorded, name)
	delete(s.Volumes.records, name)
	delete(s.Volumes.empty, name)
	delete(s.Volumes.groups, name)
}

func (s *State) locateVolumes(jail *Jail) {
	for _, volume := range jail.Document.Spec.Volumes {
		if jail.Node != "" && jail.isBoundBy(volume) {
			s.locateVolume(volume, jail)
		}
	}
}

// locateVolume assigns a volume to the node of the jail that is about to use it, unless the volume
// already has a node. It also stores the volume's group and backup settings.
func (s *State) locateVolume(volume apijail.Volume, jail *Jail) {
	record := s.Volumes.records[volume.Name]

	if record.Node == "" {
		nodes := s.Volumes.Nodes(volume.Name)

		record.Node = jail.Node
		record.Empty = !slices.Contains(nodes, jail.Node)
		record.Unconfirmed = len(nodes) > 1 && jail.Requested == ""

		// After a restore, a node that has not reported yet may have this volume without the store knowing.
		for _, node := range s.Nodes {
			record.Unconfirmed = record.Unconfirmed || (node.Restored && !node.Fenced())
		}
	}

	record.Group = cmp.Or(record.Group, volume.Group)

	switch {
	case volume.Backup.IsSet():
		record.Backup = VolumeBackup{Secret: volume.Backup.Secret, Every: volume.Backup.Every, Jail: jail.Name()}
	case record.Backup.Jail == jail.Name():
		record.Backup = VolumeBackup{}
	}

	s.SaveVolume(volume.Name, record)
}

// SaveVolume stores the record of a volume if it has changed. To change the volume's node, use [State.Relocate].
func (s *State) SaveVolume(name string, record VolumeRecord) {
	if record == s.Volumes.records[name] {
		return
	}

	s.journal.Put(VolumePrefix+name, record)

	s.Volumes.notify(name, s.Nodes, s.journal.Revision())
	s.Volumes.index(name, record)
	s.Volumes.notify(name, s.Nodes, s.journal.Revision())
}

// notify marks the nodes that have, or should have, a copy of the named volume as changed, so that
// they are sent the volume's new state.
func (v Volumes) notify(name string, nodes map[string]*Node, revision uint64) {
	if node := nodes[v.Recorded[name]]; node != nil {
		node.Changed = revision
	}

	for _, reported := range v.reported[name] {
		nodes[reported.Node].Changed = revision
	}
}

// noteVolumes clears [VolumeRecord.Empty] for the volumes that node has now created, because they
// may contain data from here on. A volume counts as created if the node lists it, or runs a jail
// that uses it.
func (s *State) noteVolumes(node *Node) {
	if len(s.Volumes.empty) == 0 {
		return
	}

	note := func(name string) {
		if record := s.Volumes.records[name]; record.Empty && record.Node == node.Name {
			record.Empty = false
			s.SaveVolume(name, record)
		}
	}

	for _, volume := range node.Report.Volumes {
		note(volume.Name)
	}

	for _, name := range SortedKeys(node.Jails) {
		jail := node.Jails[name]
		reported := node.Report.Jails[name]
		if reported.Generation == jail.Generation && reported.Status.Running {
			for volume := range jail.BoundVolumes {
				note(volume)
			}
		}
	}
}

// noteForgottenVolumes registers the volumes that node reports but the control plane does not know,
// as after a restore from an old backup. It marks them as Unconfirmed, so that the copies on all
// nodes are compared before one is used.
func noteForgottenVolumes(s *State, node *Node) {
	if !node.Restored && node.Status != clusterapi.AwaitingApproval {
		return
	}

	for _, volume := range node.Report.Volumes {
		record := s.Volumes.records[volume.Name]
		isCurrent := volume.Cluster && volume.Newer == 0 && !volume.Pending

		if isCurrent && record.ID == "" && apijail.CheckName(volume.Name) == nil {
			record.Node = cmp.Or(record.Node, node.Name)
			record.Unconfirmed = true

			s.SaveVolume(volume.Name, record)
		}
	}
}
