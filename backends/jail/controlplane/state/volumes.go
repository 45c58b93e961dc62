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
	empty    map[string]bool               // see VolumeRecord
	groups   map[string]string             // the group of each volume that has one
	reported map[string][]jailapi.NodeCopy // even those of local jails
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

// Copies returns what the nodes have last reported under a name, sorted by node.
func (v Volumes) Copies(volume string) []jailapi.NodeCopy {
	byNode := func(a, b jailapi.NodeCopy) int { return cmp.Compare(a.Node, b.Node) }

	return slices.SortedFunc(slices.Values(v.reported[volume]), byNode)
}

// TakeUnsettled returns the recorded volumes that are blocked, or have changed since the last call, in order.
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

// BlockReasonOf is BlockReason for the first volume of a jail that has one.
func (v Volumes) BlockReasonOf(jail *Jail) string {
	for volume := range jail.BoundVolumes {
		if blockReason := v.BlockReason(volume); blockReason != "" {
			return blockReason
		}

		if node := v.Recorded[volume]; node != "" && node != jail.Node {
			return fmt.Sprintf("volume %s is on node %s, and another volume of the jail is not: see keel volume copies", volume, node)
		}
	}

	return ""
}

// GroupNode returns the node that has the volumes of a group, or "".
func (v Volumes) GroupNode(group string) (node string) {
	for volume, its := range v.groups {
		if its == group {
			node = max(node, v.Recorded[volume])
		}
	}

	return node
}

// HasData reports whether the recorded node of a volume has had it.
func (v Volumes) HasData(volume string) bool {
	return v.Recorded[volume] != "" && !v.empty[volume]
}

// Nodes returns the recorded node of a volume, or else the nodes that report one, in order. It leaves out those whose
// copy another has replaced.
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

// replaceReported reports whether the node has gained a copy of a recorded volume.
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

	// What a lost node had must not keep the next volume with this name waiting.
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

// locateVolume records the node of a volume that a jail is about to use, its group and its backups.
func (s *State) locateVolume(volume apijail.Volume, jail *Jail) {
	record := s.Volumes.records[volume.Name]

	if record.Node == "" {
		nodes := s.Volumes.Nodes(volume.Name)

		record.Node = jail.Node
		record.Empty = !slices.Contains(nodes, jail.Node)
		record.Unconfirmed = len(nodes) > 1 && jail.Requested == ""

		// A restored store may lack a volume that an unreachable node has.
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

// SaveVolume stores a record if it has changed. To change its node, use [State.Relocate].
func (s *State) SaveVolume(name string, record VolumeRecord) {
	if record == s.Volumes.records[name] {
		return
	}

	s.journal.Put(VolumePrefix+name, record)

	s.Volumes.notify(name, s.Nodes, s.journal.Revision())
	s.Volumes.index(name, record)
	s.Volumes.notify(name, s.Nodes, s.journal.Revision())
}

// notify gives new assignments to the nodes that have or need a volume.
func (v Volumes) notify(name string, nodes map[string]*Node, revision uint64) {
	if node := nodes[v.Recorded[name]]; node != nil {
		node.Changed = revision
	}

	for _, reported := range v.reported[name] {
		nodes[reported.Node].Changed = revision
	}
}

// noteVolumes records which volumes a node has created. Its list may be older than the states of
// its jails, so a running jail counts too.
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

// noteForgottenVolumes is for a store that is older than a node. It may lack volumes that no jail uses at present, or
// be about to create them elsewhere.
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
