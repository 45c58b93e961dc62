package scheduler

import (
	"slices"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// grow creates a missing replica. If the current template is not yet known to work, the replica gets the template of
// the last completed rollout where possible. The rolling update then replaces the replica later.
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

// mayStartGood reports whether a new replica may start with the template of the last completed rollout. Another replica
// with that template must still be ready. The new replica must not find existing volumes, because a later template may
// have changed their data.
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
