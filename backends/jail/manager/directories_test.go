package manager_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/backends/jail/storage"
)

// adoptions are driver.Directories that only keep the books.
type adoptions struct {
	driver.Datasets
	driver.Directories

	byDataset map[string]string
}

func (adoptions) Check(dir string) error {
	if strings.HasSuffix(dir, "/disks") {
		return errors.New("has mounts")
	}

	return nil
}

func (a adoptions) Adopt(ctx context.Context, dataset, dir string) error {
	a.byDataset[dataset] = dir

	return a.Create(ctx, dataset, 0, nil)
}

func (a adoptions) List(ctx context.Context) (map[string]driver.Dataset, error) {
	all, err := a.Datasets.List(ctx)
	for dataset, dir := range a.byDataset {
		all[dataset] = driver.Dataset{HostPath: dir}
	}

	return all, err
}

func (b *fixture) binding(name, dir string, managed bool) func(*apijail.Spec) {
	return func(s *apijail.Spec) {
		s.Network = apijail.Network{}
		s.Volumes = []apijail.Volume{
			{Name: name, MountPath: "/data", HostPath: b.dir + "/allowed/" + dir, Create: true, Managed: managed},
		}
	}
}

func TestHostPath_isOnlyCreatedForANewRoot(t *testing.T) {
	b := newFixture(t)
	b.up("web", b.binding("data", "data", false))

	b.do(b.manager.RecordPhase(t.Context(), "web", manager.Stopped))
	b.settle()
	b.do(os.Remove(b.dir + "/allowed/data"))

	b.do(b.manager.RecordPhase(t.Context(), "web", manager.Restarting))
	b.settle()
	b.says(errors.New(b.first().LastError), "must be an existing directory")
}

func TestHostPath_isNotCreatedWithoutPermission(t *testing.T) {
	b := newFixture(t)
	b.do(b.manager.Record(t.Context(), spec("web", b.binding("data", "data", false))))

	b.allowed = func(p *permission.Policy) { p.HostPaths = nil }
	b.start()
	b.pass(0)

	_, err := os.Stat(b.dir + "/allowed")
	b.says(err, "no such file")
}

func TestHostPath_managed(t *testing.T) {
	b := newFixture(t)
	b.rejects(spec("web", b.binding("data", "data", true)), jailapi.Invalid, "only Linux")

	adopted := map[string]string{}
	b.wrap = func(d *driver.Driver) {
		books := adoptions{Datasets: d.Datasets, byDataset: adopted}
		d.Datasets = books
		d.Directories = books
	}

	b.start()
	b.rejects(spec("web", b.binding("data", "disks", true)), jailapi.Invalid, "has mounts")

	b.do(b.manager.Record(t.Context(), spec("web", b.binding("data", "data", true))))
	b.rejects(spec("other", b.binding("data", "other", true)), jailapi.Conflict, "another hostPath")

	b.pass(0)
	b.equal("adopted", adopted, map[string]string{"tank/keel/volumes/data": b.dir + "/allowed/data"})
	b.rejects(spec("other", b.binding("data", "other", true)), jailapi.Conflict, "has its data in")

	adopted["tank/keel/volumes/data"] = "/elsewhere"
	b.pass(settleTime)
	b.fails("web", "has its data in /elsewhere")
}

// replaceableMounts report on request that their sources were replaced on the host.
type replaceableMounts struct {
	driver.Mounts

	replaced   atomic.Bool
	unreadable atomic.Bool
}

func (m *replaceableMounts) List(ctx context.Context) ([]storage.Mount, error) {
	if m.unreadable.Load() {
		return nil, errors.New("no mount table")
	}

	all, err := m.Mounts.List(ctx)
	for i := range all {
		if m.replaced.Load() {
			all[i].Source = driver.Replaced
		}
	}

	return all, err
}

func TestSnapshot_refusesADirectoryThatItsJailDoesNotUse(t *testing.T) {
	mounts := new(replaceableMounts)

	adopting := func(b *fixture) {
		b.wrap = func(d *driver.Driver) {
			books := adoptions{Datasets: d.Datasets, byDataset: map[string]string{}}
			d.Datasets = books
			d.Directories = books

			mounts.Mounts = d.Mounts
			d.Mounts = mounts
		}
	}

	runLiveAfter(t, adopting, func(b *live) {
		take := func() error {
			_, err := b.manager.Volumes.Snapshots.Take(b.Context(), "data", time.Minute)
			return err
		}

		b.elapse(time.Second)

		_, err := b.manager.Apply(b.Context(), spec("web", b.binding("data", "data", true)), false)
		b.do(err)
		b.do(take())

		mounts.replaced.Store(true)
		b.says(take(), "was replaced")
		mounts.replaced.Store(false)

		mounts.unreadable.Store(true)
		b.says(take(), "no mount table")
		mounts.unreadable.Store(false)

		_, err = b.manager.Stop(b.Context(), "web")
		b.do(err)
		b.elapse(settleTime)
		b.do(take())
	})
}

func TestAdmission_refusesWhatFreeBSDWouldIgnore(t *testing.T) {
	b := newFixture(t)
	b.wrap = func(d *driver.Driver) {
		d.OS = "freebsd"
		d.CheckParameters = func(context.Context, map[string]string) error { return errors.New("no such ruleset") }
	}
	b.start()

	private := func(s *apijail.Spec) {
		s.Ports = []apijail.Port{{ContainerPort: 80, HostPort: 80, HostIP: "127.0.0.1"}}
	}

	b.rejects(spec("web", private), jailapi.Invalid, "hostIP 127.0.0.1 only works on Linux")
	b.rejects(spec("web", func(*apijail.Spec) {}), jailapi.Invalid, "spec.parameters: no such ruleset")
}
