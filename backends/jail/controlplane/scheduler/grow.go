package scheduler

import (
	"slices"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// grow plans to create the missing replica with the given index. During an unfinished update, it
// uses the last version of the service that rolled out successfully, where possible, because the
// new version may be broken.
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

// mayStartGood reports whether it is safe to start good, a new replica with the service's last
// successfully deployed version. Another replica of that version must still be ready, and good must
// have no existing volumes, whose data a newer version may have changed.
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
