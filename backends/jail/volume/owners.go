package volume

import (
	"cmp"
	"context"
	"errors"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
)

// Owners decides whether a volume belongs to the host or to the cluster, and hands volumes over between the two.
//
// The distinction matters because root's own jails may be privileged. If a cluster's operator could read or replace
// their data, the operator would be root on the node.
type Owners struct {
	store *store
	guard *Guard
}

type forClusterKey struct{}

// ForCluster returns a context for work that a control plane has requested. Such work may not use the host's own
// volumes and Secrets. Work without this mark is root's or the agent's own, and may use every volume.
func ForCluster(ctx context.Context) context.Context {
	return context.WithValue(ctx, forClusterKey{}, true)
}

func isForCluster(ctx context.Context) bool { return ctx.Value(forClusterKey{}) != nil }

// Check returns a [jailapi.Forbidden] error if the host asks for a volume of the cluster, or the cluster for a volume
// of the host. The user argument says who is asking. Either may take a name that is not in use.
func (o *Owners) Check(ctx context.Context, user jailapi.Owner, volumes ...string) error {
	return o.store.checkOwner(ctx, user, volumes)
}

func (s *store) checkOwner(ctx context.Context, user jailapi.Owner, volumes []string) error {
	for _, volume := range volumes {
		owner, err := s.ownerOf(ctx, volume)
		if err != nil {
			return err
		}

		if owner != "" && owner != user {
			return jailapi.Forbidden.Errorf("volume %s belongs to the %s, so the %s cannot use it: choose another name, "+
				"or hand the volume over by running this as root on its node: keel volume set-owner %[3]s %[1]s --context-file=",
				volume, owner, user)
		}
	}

	return nil
}

// ownerOf returns the owner of a volume, or "" if the name is not in use. A volume keeps its owner while its data is
// missing.
func (s *store) ownerOf(ctx context.Context, volume string) (jailapi.Owner, error) {
	if checkName(volume) != nil {
		return "", nil
	}

	// If the metadata beside the data is damaged, Get still returns the host's own copy.
	stored, err := s.metadata.Get(volume)
	if stored.ID != "" {
		return stored.OwnerOrHost(), nil
	}

	if err != nil && !errors.Is(err, metadata.ErrDamaged) {
		return "", err
	}

	// A jail reserves the name of a volume that has yet to be created.
	for _, jail := range s.Jails.List() {
		if jail.declaresAny(volume) {
			return cmp.Or(jail.Owner, jailapi.HostOwner), nil
		}
	}

	// Only root can have created a dataset that has no metadata.
	exists, err := s.hasVolume(ctx, volume)
	if exists {
		return jailapi.HostOwner, err
	}

	return "", err
}

// ownerForNew returns the owner that a volume gets when it is created, or when a recovery replaces its metadata.
func (s *store) ownerForNew(ctx context.Context, volume string) (jailapi.Owner, error) {
	if isForCluster(ctx) {
		return jailapi.ClusterOwner, nil
	}

	owner, err := s.ownerOf(ctx, volume)

	return cmp.Or(owner, jailapi.HostOwner), err
}

// Set hands an existing volume and its snapshots over to the given owner, and reports whether the owner has changed.
// Scheduled backups stop until a jail of the new owner declares them. Set returns driver.ErrBusy while a jail declares
// the volume, because that jail would keep its access.
func (o *Owners) Set(ctx context.Context, volume string, owner jailapi.Owner) (changed bool, err error) {
	if owner != jailapi.HostOwner && owner != jailapi.ClusterOwner {
		return false, jailapi.Invalid.Errorf("the owner of a volume is host or cluster, not %s", document.Quote(string(owner)))
	}

	datasets, err := o.store.Driver.Datasets.List(ctx)
	if err != nil {
		return false, err
	}

	dataset, exists := datasets[Dataset(o.store.Pool, volume)]
	if !exists || checkName(volume) != nil {
		return false, noVolume(volume)
	}

	if current, err := o.store.ownerOf(ctx, volume); err != nil || current == owner {
		return false, err
	}

	// The owner of such a volume can read and replace the directory, without mounting it in a jail.
	if owner == jailapi.ClusterOwner && dataset.HostPath != "" && !o.store.Allowed.LetsClusterUse(dataset.HostPath) {
		return false, jailapi.Forbidden.Errorf("volume %s is the directory %s, which the cluster may not use: "+
			"add the directory to the agent's --allow-host-path", volume, dataset.HostPath)
	}

	claim, err := o.guard.acquire(ctx, handingOver(), volume)
	if err != nil {
		return false, err
	}
	defer claim.release()

	// A dataset that root has created by hand gets its first metadata here.
	if _, err := o.store.identify(ctx, volume); err != nil {
		return false, err
	}

	_, err = o.store.metadata.Update(ctx, volume, func(l *metadata.Volume) {
		l.Owner = owner

		// The plan names a Secret of the previous owner, whose repository must not receive the new owner's data.
		l.Plan = metadata.Plan{}
	})

	return err == nil, err
}
