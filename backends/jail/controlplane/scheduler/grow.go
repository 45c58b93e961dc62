package scheduler

import (
	"slices"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// grow gives a further replica the last good template while the current one has yet to prove itself. The update
// replaces that replica later.
func (d *serviceDraft) grow(index int) {
	good := d.cluster.GoodReplica(&d.service, index)
	if good != nil && d.mayStartGood(good) {
		good.Node, _ = d.pick(good, d.siblings)
	}

	if good == nil || good.Node == "" {
		d.create(index)
		return
	}

	d.save(Place, nil, good)
	d.setReplica(index, good)
}

// mayStartGood requires that the last good template still serves, and gets no data that a later one may have changed.
func (d *serviceDraft) mayStartGood(good *state.Jail) bool {
	isExtra := !d.service.Declares(good.Index)
	hasData := slices.ContainsFunc(slices.Collect(good.BoundVolumes), func(volume string) bool {
		return len(d.cluster.Volumes.Nodes(volume)) > 0
	})

	if isExtra || hasData || d.unapprovedNodeOf(good) != "" {
		return false
	}

	for _, replica := range d.service.Replicas {
		if replica.Template == good.Template && d.cluster.Ready(replica) {
			return true
		}
	}

	return false
}
