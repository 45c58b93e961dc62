package overview

import (
	"cmp"
	"strings"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/ui"
)

func freeSpace(disk jailapi.Disk) ui.Cell {
	cell := ui.Text(cmp.Or(disk.FreeText(), unknown))

	switch {
	case !disk.IsLow():
	case disk.Free < storage.MinFreeSpace:
		cell.State = ui.Failed
	default:
		cell.State = ui.Warning
	}

	return cell
}

// addDiskProblem adds a problem if a node is low on disk space, with suggestions for what to free. On a single host,
// node is empty.
func (d diagnosis) addDiskProblem(ps *ui.Problems, node string, disk jailapi.Disk) {
	if (!disk.IsLow() && !disk.LacksInodes) || d.fleet.isUnreachable(node) {
		return
	}

	p := ui.Problem{
		State: freeSpace(disk).State,
		Title: "Disk almost full",
		Cause: "Only " + disk.FreeText() + " are free for images, jails and volumes.",
	}

	if p.State == ui.Failed {
		p.Title = "Disk full"
		p.Cause += " Pulls and snapshots are refused, and jails may fail to write."
	}

	if disk.LacksInodes && p.State != ui.Failed {
		p.State = ui.Failed
		p.Title = "Disk out of inodes"
		p.Cause = "The file system has hardly any inodes left, so jails and pulls may fail to create files. " +
			"du --inodes shows where the files are."
	}

	prune := d.fleet.keel("Remove unused images", "image", "prune")
	if node != "" {
		p.Objects = []ui.Ref{{Kind: nodeKind, Name: node}}
		prune = ui.Remedy{Purpose: "On " + node + ", remove unused images", Command: "keel image prune"}
	}

	p.Remedies = []ui.Remedy{
		prune,
		d.fleet.keel("See how much space each jail and its volumes use", "top"),
		d.fleet.keel("Look for old snapshots, which you can delete with "+
			"keel volume rm --snapshot", "volume", "snapshots", "VOLUME"),
	}

	var unused []string

	for _, v := range d.fleet.volumes {
		if v.Node == node && len(v.Jails) == 0 && !v.Missing {
			unused = append(unused, v.Name)
		}
	}

	if len(unused) > 0 {
		p.Cause += " No jail uses the volumes " + strings.Join(unused, ", ") + "."
	}

	ps.Add(p)
}
