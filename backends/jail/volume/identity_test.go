package volume_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
)

func (f *fixture) copyOf(name string) jailapi.VolumeCopy {
	all, err := f.Catalog.List(f.ctx)
	f.do(err)

	return all[slices.IndexFunc(all, func(v jailapi.Volume) bool { return v.Name == name })].VolumeCopy
}

// follow makes data a volume of the cluster, with an assignment.
func (f *fixture) follow(data clusterapi.VolumeAssignment) {
	f.ForceOwner(f.ctx, "data", jailapi.ClusterOwner)
	f.do(f.Cluster.Follow(f.ctx, &clusterapi.Assignments{Volumes: map[string]clusterapi.VolumeAssignment{"data": data}}))
}

// assign says which copy of data is the primary.
func (f *fixture) assign(node string, identity jailapi.VolumeIdentity) {
	f.follow(clusterapi.VolumeAssignment{Node: node, Identity: identity})
}

// replace says that another node has taken over data.
func (f *fixture) replace() {
	f.assign("other", jailapi.VolumeIdentity{ID: f.copyOf("data").ID, Epoch: 5})
}

// owner returns the owner of data, which the jails of these tests share.
func (f *fixture) owner() jailapi.Owner {
	if f.Owners.Check(f.ctx, jailapi.HostOwner, "data") != nil {
		return jailapi.ClusterOwner
	}

	return jailapi.HostOwner
}

func (f *fixture) use() volume.Use {
	return volume.Use{DeclaredBackup: f.jails.all[0].Backups[0], Owner: f.owner()}
}

func (f *fixture) admit() error {
	use := plainUse("data")
	use.Owner = f.owner()

	return f.Admission.Admit(f.ctx, use)
}

// createDeclared waits for the repository, and tries to create data for the first jail.
func (f *fixture) createDeclared() error {
	_ = f.Admission.AdmitNew(f.use())

	synctest.Wait()

	return f.Admission.Create(f.ctx, f.use(), 0, fillNothing)
}

// onNewHost has a jail that waits for data.
func (f *fixture) onNewHost() {
	f.do(f.Catalog.Delete(f.ctx, "data"))
	f.declare("data").IsDown = true
}

// withLabelsBeside has the checks of the Linux driver.
func (f *fixture) withLabelsBeside() (dir string) {
	f.do(f.Catalog.Delete(f.ctx, "data"))
	f.do(f.Catalog.Delete(f.ctx, "wal"))

	dir = f.TempDir()
	f.options.Driver.Beside = func(string) string { return dir }
	f.restart()
	f.create("data", "first")
	f.do(f.admit())

	return dir
}

func TestAdmission_newVolumes(t *testing.T) {
	scenarios{
		"one without backups is created after the answer": func(f *fixture) {
			f.onNewHost()
			f.is(f.Admission.Create(f.ctx, f.use(), 0, fillNothing), volume.ErrPreparing)
			f.do(f.createDeclared())
		},

		"no answer is not none": func(f *fixture) {
			f.onNewHost()
			f.repository.unreachable = true
			f.fails(f.createDeclared(), "may have backups")

			f.repository.unreachable = false
			f.offset += time.Minute
			f.do(f.createDeclared())
		},

		"an answer is only for its repository": func(f *fixture) {
			f.onNewHost()
			_ = f.Admission.AdmitNew(f.use())

			synctest.Wait()

			other := f.use()
			other.Values = apijail.SecretData{}
			f.is(f.Admission.AdmitNew(other), volume.ErrPreparing)
		},

		"one with backups waits for a recovery, and so does a jail that shares it": func(f *fixture) {
			before := f.copyOf("data")
			f.backUpAndLeave()
			f.onNewHost()
			f.fails(f.createDeclared(), "has backups")
			f.fails(f.Admission.AdmitNew(plainUse("data")), "has backups")

			f.do(errorOf(f.Backups.Restore(f.ctx, volume.RestoreRequest{RestoreOptions: options{TakeOver: true}, Volume: "data"})))
			f.has("data", "first")
			f.equal("identity", f.copyOf("data").VolumeIdentity, jailapi.VolumeIdentity{ID: before.ID, Epoch: 2})
		},

		"a missing one starts empty only once for each choice": func(f *fixture) {
			f.is(f.Admission.PromoteEmpty(f.ctx, "data"), driver.ErrExists)
			f.lose("data")
			f.is(f.Admission.PromoteEmpty(f.ctx, "data"), driver.ErrNotFound)

			f.restart()
			f.declare("data")
			f.fails(f.createDeclared(), "had data")
			f.do(f.Admission.PromoteEmpty(f.ctx, "data"))
			f.do(f.createDeclared())

			f.lose("data")
			f.fails(f.createDeclared(), "had data")
		},

		"or for each permission of a control plane": func(f *fixture) {
			permission := clusterapi.VolumeAssignment{Node: "other", Identity: jailapi.VolumeIdentity{ID: "new", Epoch: 2}, StartsEmpty: true}

			f.lose("data")
			f.declare("data")
			f.follow(permission)
			f.fails(f.createDeclared(), "had data")

			permission.Node = "node"
			f.follow(permission)
			f.do(f.createDeclared())
			f.equal("identity", f.copyOf("data").VolumeIdentity, permission.Identity)

			f.lose("data")
			f.fails(f.createDeclared(), "had data")
		},

		"the record of a jail is enough": func(f *fixture) {
			use := plainUse("other")
			use.HadData = true
			f.fails(f.Admission.AdmitNew(use), "had data")
		},

		"a directory of the host is asked for, even with a file in it": func(f *fixture) {
			f.onNewHost()

			use := f.use()
			use.HostPath = f.path("wal")
			f.is(f.Admission.AdmitNew(use), volume.ErrPreparing)
		},

		"so is one that a one-off jail has created": func(f *fixture) {
			f.backUpAndLeave()
			f.onNewHost()
			f.create("data", "migrated")

			use := f.use()
			f.jails.all[0].Backups = nil // it has not started

			f.is(f.Admission.Admit(f.ctx, use), volume.ErrPreparing)
			synctest.Wait()
			f.fails(f.Admission.Admit(f.ctx, use), "has backups")

			f.do(errorOf(f.recover("")))
			f.do(f.Admission.Admit(f.ctx, use))
			f.has("data", "first")
		},

		"a recovery undoes a promotion": func(f *fixture) {
			f.backUpAndLeave()
			f.onNewHost()
			f.do(f.Admission.PromoteEmpty(f.ctx, "data"))
			f.do(errorOf(f.recover("")))

			f.lose("data")
			f.fails(f.createDeclared(), "had data")
		},
	}.run(t)
}

func TestAdmission_existingVolumes(t *testing.T) {
	scenarios{
		"a replaced copy is not used, sent or backed up, until it is chosen": func(f *fixture) {
			f.backUpAndLeave()
			f.replace()
			f.restart()

			f.fails(f.admit(), "has had epoch 5")
			f.fails(f.Moves.Send(f.ctx, "data", io.Discard, closed()), "has had epoch 5")
			f.fails(errorOf(f.Backups.Take(f.ctx, "data")), "has had epoch 5")
			f.hasMade(1, 2*time.Hour)

			f.do(errorOf(f.Backups.Promote(f.ctx, "data", 0)))
			f.do(f.admit())
			f.equal("epoch", f.copyOf("data").Epoch, uint64(6))
		},

		"it can be recovered once its jail is down": func(f *fixture) {
			f.backUpAndLeave()
			f.replace()

			db := f.declare("data")
			f.is(errorOf(f.recover("")), driver.ErrBusy)

			db.IsDown = true
			f.do(errorOf(f.recover("")))
			f.equal("epoch", f.copyOf("data").Epoch, uint64(6))
		},

		"a recovery in a cluster waits for its assignment": func(f *fixture) {
			f.backUpAndLeave()
			f.do(f.Catalog.Delete(f.ctx, "data"))
			f.do(errorOf(f.Backups.Restore(f.ctx, volume.RestoreRequest{RestoreOptions: options{TakeOver: true}, Volume: "data", Epoch: 7, Secret: volume.BackupSecret{Name: "backups"}})))
			f.is(f.admit(), driver.ErrBusy)
			f.hasMade(1, 2*time.Hour)

			f.assign("node", jailapi.VolumeIdentity{ID: f.copyOf("data").ID, Epoch: 7})
			f.do(f.admit())
			f.equal("its plan", f.Backups.Statuses()["data"].Every, "1h")
		},

		"a node must have the assigned copy": func(f *fixture) {
			f.assign("node", jailapi.VolumeIdentity{ID: "other", Epoch: 1})
			f.fails(f.Cluster.CheckPresent(f.ctx, []string{"data"}), "this node has")
			f.fails(f.Cluster.CheckPresent(f.ctx, []string{"wal", "missing"}), "had data")
		},

		"a moved copy keeps its plan and its backups, but not the Secrets of a host": func(f *fixture) {
			f.declare("data")
			f.hasMade(1, 0)
			f.jails.all = nil

			stream := f.stream("data")
			f.do(f.Catalog.Delete(f.ctx, "data"))
			f.do(f.receive(stream))
			f.do(f.Moves.Keep(f.ctx, move))
			f.is(f.admit(), driver.ErrBusy)

			assigned := clusterapi.VolumeAssignment{Node: "node", Identity: f.copyOf("data").VolumeIdentity}
			f.follow(assigned)
			f.equal("it has a last backup", f.Backups.Statuses()["data"].Last != nil, true)
			f.hasMade(1, time.Hour)

			assigned.Repository = f.secret
			f.follow(assigned)
			f.declare("data")
			f.hasMade(2, 0)
			f.equal("backups", len(f.repository.backups), 1)
		},

		"a move must raise the epoch": func(f *fixture) {
			f.do(errorOf(f.Backups.Promote(f.ctx, "wal", 0)))
			f.lose("data")
			f.fails(f.receive(f.stream("wal")), "no identity below epoch 2")
		},

		"an empty directory is not the volume, and its backups displace none": func(f *fixture) {
			f.withLabelsBeside()
			f.declare("data")
			f.hasMade(1, 0)

			f.do(f.restore("data", firstBackup, options{}))

			content, err := filepath.EvalSymlinks(f.path("data"))
			f.do(errors.Join(err, os.Rename(content, f.TempDir()+"/old"), os.Mkdir(content, 0o700)))

			f.is(f.admit(), metadata.ErrDamaged)
			f.hasMade(1, time.Hour)

			f.do(errorOf(f.Backups.Promote(f.ctx, "data", 0)))
			f.hasMade(2, time.Hour)
			f.equal("backups", len(f.repository.backups), 2)
		},

		"nor is another dataset": func(f *fixture) {
			var locked error

			serial := "first"
			f.options.Driver.Serial = func(context.Context, string) (string, error) { return serial, locked }
			f.restart()
			f.do(f.admit())

			locked = errFault
			f.is(f.admit(), errFault)
			f.is(errorOf(f.Backups.Promote(f.ctx, "data", 0)), errFault)

			locked = nil
			serial = "second"
			f.is(f.admit(), metadata.ErrDamaged)

			f.do(errorOf(f.Backups.Promote(f.ctx, "data", 0)))
			f.do(f.admit())
		},

		"a dataset that cannot be mounted is not exported as empty": func(f *fixture) {
			f.options.Driver.Serial = func(context.Context, string) (string, error) { return "first", nil }
			f.restart()

			f.machine.Fail("take snapshot", "", driver.ErrNoSpace)
			f.machine.Fail("mount dataset", "", errFault)
			f.is(f.Archives.Export(f.ctx, "data", "", time.Second, io.Discard), errFault)
		},

		"a volume that cannot be destroyed keeps its snapshots": func(f *fixture) {
			snapshot := f.snapshot("data")
			f.machine.Fail("check dataset", dataset("data"), errFault)

			f.is(f.Catalog.Delete(f.ctx, "data"), errFault)
			f.equal("snapshots", f.snapshots(), []string{snapshot})
		},

		"nor is what a mount has hidden": func(f *fixture) {
			path := f.withLabelsBeside() + "/identity.json"

			text, err := os.ReadFile(path)
			f.do(errors.Join(err, os.WriteFile(path, regexp.MustCompile(`"depth":\d+`).ReplaceAll(text, []byte(`"depth":0`)), 0o600)))
			f.fails(f.admit(), "no longer mounted")
		},

		"damaged metadata is reported, and a promotion keeps the ID": func(f *fixture) {
			dir := f.withLabelsBeside()
			before := f.copyOf("data")

			f.do(os.WriteFile(dir+"/identity.json", nil, 0o600))
			f.is(f.admit(), metadata.ErrDamaged)
			f.equal("problem", f.copyOf("data").Problem, f.admit().Error())
			f.do(f.Archives.Export(f.ctx, "data", "", time.Second, io.Discard))

			f.do(errorOf(f.Backups.Promote(f.ctx, "data", 0)))
			f.equal("ID", f.copyOf("data").ID, before.ID)
		},
	}.run(t)
}

func TestSeed_fillsOnlyAnEmptyImportAndOnlyOnce(t *testing.T) {
	countSeeds := func(f *fixture) (count int) {
		for range 2 {
			f.do(f.Admission.Seed(f.ctx, "new", func(string) error { count++; return nil }))
		}

		return count
	}

	importEmpty := func(f *fixture) {
		f.do(errorOf(f.Archives.Import(f.ctx, "new", false, strings.NewReader(strings.Repeat("\x00", 10240)))))
	}

	scenarios{
		"an empty import": func(f *fixture) {
			importEmpty(f)
			f.equal("seeds", countSeeds(f), 1)
		},
		"a copy that ends halfway is repeated": func(f *fixture) {
			importEmpty(f)

			write := func(dir, text string) error { return os.WriteFile(dir+"/rows", []byte(text), 0o600) }

			f.is(f.Admission.Seed(f.ctx, "new", func(dir string) error { return errors.Join(write(dir, "ha"), io.EOF) }), io.EOF)
			f.restart()
			f.do(f.Admission.Seed(f.ctx, "new", func(dir string) error { return write(dir, "halves") }))

			f.has("new", "halves")
			f.equal("snapshots", len(f.snapshots()), 0)
		},
		"files were added by hand": func(f *fixture) {
			importEmpty(f)
			f.write("new", "rows")
			f.equal("seeds", countSeeds(f), 0)
		},
		"a volume that a jail has created": func(f *fixture) {
			f.do(f.Admission.Create(f.ctx, plainUse("new"), 0, fillNothing))
			f.equal("seeds", countSeeds(f), 0)
		},
	}.run(t)
}
