package volume_test

import (
	"context"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/volume"
)

const (
	belongsToHost    = "belongs to the host, so the cluster cannot use it"
	belongsToCluster = "belongs to the cluster, so the host cannot use it"
)

func (f *fixture) handOver(owner jailapi.Owner, volumes ...string) {
	f.Helper()

	for _, name := range volumes {
		f.do(errorOf(f.Owners.Set(f.ctx, name, owner)))
	}
}

func clusterUse(name string) volume.Use {
	use := plainUse(name)
	use.Owner = jailapi.ClusterOwner

	return use
}

// adoptedDatasets lists data as the directory /srv/shop of the host.
type adoptedDatasets struct{ driver.Datasets }

func (adoptedDatasets) List(context.Context) (map[string]driver.Dataset, error) {
	return map[string]driver.Dataset{dataset("data"): {HostPath: "/srv/shop"}}, nil
}

func TestOwners_everyOperationRefusesTheClusterAVolumeOfTheHost(t *testing.T) {
	all := scenarios{}

	for _, op := range operations {
		// Catalog.Delete continues without its request. It takes one name, which the agent's API has checked.
		if op.name == "delete" {
			continue
		}

		all[op.name] = func(f *fixture) {
			f.plant(oldSnapshot)
			f.backUpAndLeave()
			f.write("data", "current")

			if op.prepare != nil {
				op.prepare(f)
			}

			f.ForceOwner(f.ctx, "wal", jailapi.ClusterOwner)

			content := contentOf(f.path("data"))
			snapshots := f.snapshots()

			f.ctx = volume.ForCluster(f.ctx)
			if op.try(f) == nil {
				f.Error("the operation has succeeded")
			}

			f.has("data", content)
			f.equal("snapshots", f.snapshots(), snapshots)
		}
	}

	all.run(t)
}

func TestOwners(t *testing.T) {
	scenarios{
		"a new volume belongs to its creator, also after a restart": func(f *fixture) {
			f.do(errorOf(f.Archives.Import(volume.ForCluster(f.ctx), "theirs", false, f.archive("data"))))
			f.do(errorOf(f.Archives.Import(f.ctx, "ours", false, f.archive("data"))))
			f.restart()

			f.fails(f.Owners.Check(f.ctx, jailapi.HostOwner, "theirs"), belongsToCluster)
			f.fails(f.Owners.Check(f.ctx, jailapi.ClusterOwner, "ours"), belongsToHost)
			f.do(f.Owners.Check(f.ctx, jailapi.ClusterOwner, "theirs", "unused"))
			f.do(f.Owners.Check(f.ctx, jailapi.HostOwner, "ours", "unused"))
		},

		"a jail reserves the name of a volume that it has yet to create": func(f *fixture) {
			f.declare("later").Owner = jailapi.HostOwner
			f.fails(f.Owners.Check(f.ctx, jailapi.ClusterOwner, "later"), belongsToHost)
			f.fails(f.Admission.Create(f.ctx, clusterUse("later"), 0, fillNothing), belongsToHost)
		},

		"root fills a volume for a waiting jail of the cluster": func(f *fixture) {
			f.declare("later").Owner = jailapi.ClusterOwner
			f.do(errorOf(f.Archives.Import(f.ctx, "later", false, f.archive("data"))))

			f.jails.all = nil
			f.do(f.Owners.Check(f.ctx, jailapi.ClusterOwner, "later"))
		},

		"a dataset that root has made by hand is the host's": func(f *fixture) {
			f.do(f.options.Driver.Datasets.Create(f.ctx, dataset("manual"), 0, fillNothing))
			f.fails(f.Owners.Check(f.ctx, jailapi.ClusterOwner, "manual"), belongsToHost)

			f.handOver(jailapi.ClusterOwner, "manual")
			f.do(f.Admission.Admit(f.ctx, clusterUse("manual")))
		},

		"a missing volume keeps its owner": func(f *fixture) {
			f.lose("data")
			f.fails(f.Owners.Check(f.ctx, jailapi.ClusterOwner, "data"), belongsToHost)
		},

		"a jail starts only on the volumes of its owner": func(f *fixture) {
			f.fails(f.Admission.Admit(f.ctx, clusterUse("data")), belongsToHost)

			f.handOver(jailapi.ClusterOwner, "data")
			f.do(f.Admission.Admit(f.ctx, clusterUse("data")))
			f.fails(f.Admission.Admit(f.ctx, plainUse("data")), belongsToCluster)

			f.handOver(jailapi.HostOwner, "data")
			f.do(f.Admission.Admit(f.ctx, plainUse("data")))
			f.has("data", "first")
		},

		"root's promotion leaves a volume with the cluster": func(f *fixture) {
			f.handOver(jailapi.ClusterOwner, "data")
			f.do(errorOf(f.Backups.Promote(f.ctx, "data", 0)))
			f.do(f.Owners.Check(f.ctx, jailapi.ClusterOwner, "data"))
		},

		"a volume in use keeps its owner": func(f *fixture) {
			f.declare("data")
			f.is(errorOf(f.Owners.Set(f.ctx, "data", jailapi.ClusterOwner)), driver.ErrBusy)
			f.fails(errorOf(f.Owners.Set(f.ctx, "data", "bob")), "host or cluster")
			f.is(errorOf(f.Owners.Set(f.ctx, "none", jailapi.ClusterOwner)), driver.ErrNotFound)
		},

		"a directory of the host needs the agent's permission": func(f *fixture) {
			f.options.Driver.Datasets = adoptedDatasets{f.options.Driver.Datasets}
			f.restart()
			f.fails(errorOf(f.Owners.Set(f.ctx, "data", jailapi.ClusterOwner)), "allow-host-path")

			f.options.Allowed.HostPaths = []string{"/srv"}
			f.restart()
			f.handOver(jailapi.ClusterOwner, "data")
		},

		"a snapshot gives no access to the other volumes in it": func(f *fixture) {
			f.declare("data", "wal")
			snapshot := f.snapshot("data")

			f.jails.all = nil
			f.write("wal", "second")
			f.handOver(jailapi.ClusterOwner, "data")

			f.fails(errorOf(f.Snapshots.Restore(volume.ForCluster(f.ctx), "data", snapshot, false)), belongsToHost)
			f.has("wal", "second")
		},

		"the cluster cannot open the host's repository": func(f *fixture) {
			f.backUpAndLeave()

			for _, request := range []volume.RestoreRequest{
				{Volume: "copy", Backup: firstBackup, Secret: volume.BackupSecret{Name: "backups"}},
				{Volume: "copy", RestoreOptions: jailapi.RestoreOptions{From: "data"}},
				{Volume: "data", Backup: firstBackup},
			} {
				f.fails(errorOf(f.Backups.Restore(volume.ForCluster(f.ctx), request)), "cannot use the host's Secret")
			}
		},

		"a volume that is handed over leaves the previous owner's repository": func(f *fixture) {
			f.backUpAndLeave()
			f.handOver(jailapi.ClusterOwner, "data")

			f.hasMade(1, 2*time.Hour)
			f.is(errorOf(f.Backups.Take(f.ctx, "data")), driver.ErrNotFound)
			f.is(errorOf(f.Backups.List(f.ctx, "data")), driver.ErrNotFound)
		},

		"a jail of the cluster does not share the plan of a deleted namesake": func(f *fixture) {
			f.backUpAndLeave()
			f.handOver(jailapi.ClusterOwner, "wal")

			namesake := f.declare("wal")
			namesake.Owner = jailapi.ClusterOwner
			namesake.Backups[0].Local = false
			namesake.Unprotected = []string{"data"}

			made, err := f.Backups.Take(volume.ForCluster(f.ctx), "wal")
			f.do(err)
			f.equal("backups", len(made), 1)
			f.equal("the host's schedule", f.Backups.Statuses()["data"].Every, "1h")
		},

		"an assignment does not keep root's jail off its volume": func(f *fixture) {
			volumes, err := f.Catalog.List(f.ctx)
			f.do(err)

			newer := jailapi.VolumeIdentity{ID: volumes[0].ID, Epoch: 9}
			assigned := map[string]clusterapi.VolumeAssignment{"data": {Node: "other", Identity: newer}}

			f.do(f.Cluster.Follow(f.ctx, &clusterapi.Assignments{Volumes: assigned}))
			f.do(f.Admission.Admit(f.ctx, plainUse("data")))
		},
	}.run(t)
}
