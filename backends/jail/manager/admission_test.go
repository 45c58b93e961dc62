package manager

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/volume"
)

func TestCheckPorts_findsAListenerOnOneAddress(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	o := Options{Driver: driver.Driver{CheckPort: driver.CheckPort}}
	if o.checkPorts([]apijail.Port{{HostPort: l.Addr().(*net.TCPAddr).Port}}) == nil {
		t.Error("the port counts as free")
	}
}

func TestCheckChangeable_refusesAnotherOwner(t *testing.T) {
	ownedBy := func(cluster string) *apijail.Jail {
		return &apijail.Jail{Metadata: apijail.Metadata{Labels: map[string]string{clusterapi.ClusterLabel: cluster}}}
	}

	owners := []string{"", "a", "b"}
	for _, old := range owners {
		for _, next := range owners {
			err := checkChangeable(entry{record: record.Record{Version: record.Version{Spec: ownedBy(old)}}}, ownedBy(next))
			if (err == nil) != (old == next) {
				t.Errorf("from %q to %q: got %v", old, next, err)
			}
		}
	}
}

func TestMarkRemoving_isExclusive(t *testing.T) {
	a := admitter{removing: map[string]bool{}}

	for _, want := range []error{nil, driver.ErrBusy} {
		if _, err := a.markRemoving("data", "volume data"); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func recordWithVolumes(volumes ...apijail.Volume) record.Record {
	return record.Record{Version: record.Version{Spec: &apijail.Jail{Spec: apijail.Spec{Volumes: volumes}}}}
}

func TestCheckTrial_refusesEveryChangeOfAMount(t *testing.T) {
	old := recordWithVolumes(apijail.Volume{})
	old.UsedVolumes = []string{"data"}

	for v, want := range map[*apijail.Volume]bool{
		{Size: "1G"}:          true,
		{Name: "other"}:       false,
		{MountPath: "/other"}: false,
		{HostPath: "/srv"}:    false,
		{Managed: true}:       false,
	} {
		wanted := recordWithVolumes(*v)
		wanted.Spec.Spec.UpdateTrial = &apijail.UpdateTrial{}
		wanted.Spec.Spec.ReadinessProbe = &apijail.Probe{Exec: &apijail.ExecAction{}}

		if err := new(admitter).checkTrial(old, wanted); (err == nil) != want {
			t.Errorf("%#v: got %v", v, err)
		}
	}
}

func TestConflicts_concernEveryVolume(t *testing.T) {
	plain := recordWithVolumes(apijail.Volume{Name: "a"}, apijail.Volume{Name: "data"})
	tried := recordWithVolumes(apijail.Volume{Name: "b"}, apijail.Volume{Name: "data"})
	tried.Spec.Spec.UpdateTrial = &apijail.UpdateTrial{}
	a := admitter{options: &Options{}, removing: map[string]bool{volume.Dataset("", "data"): true}}

	for name, tt := range map[string]struct{ got, want error }{
		"no trial":          {record.CheckVolumesUnshared(plain.Version, plain.Version), nil},
		"its own trial":     {record.CheckVolumesUnshared(tried.Version, plain.Version), driver.ErrExists},
		"the other's trial": {record.CheckVolumesUnshared(plain.Version, tried.Version), driver.ErrExists},
		"a deletion":        {a.checkRemovals(plain), driver.ErrBusy},
	} {
		if !errors.Is(tt.got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, tt.got, tt.want)
		}
	}
}

func TestCheckUpdate_replacesNoRootThatMayExist(t *testing.T) {
	a := admitter{options: &Options{Driver: driver.Driver{Datasets: directories{}}}}
	old := recordWithVolumes()
	wanted := recordWithVolumes(apijail.Volume{Name: "data"})

	for name, edit := range map[string]func(*listing){
		"none":    func(*listing) {},
		"unknown": func(l *listing) { l.datasets.err = os.ErrPermission },
		"listed":  func(l *listing) { l.datasets.value = map[string]driver.Dataset{rootDataset("", ""): {}} },
		"created": func(*listing) { old.Phase = record.Stopped },
	} {
		var listed listing

		old.Phase = record.Creating
		edit(&listed)

		if _, err := a.checkUpdate(t.Context(), &listed, old, wanted, request{}); (err == nil) != (name == "none") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestAdmission_asksThePolicyAboutEveryVolume(t *testing.T) {
	a := admitter{options: &Options{}}
	wanted := recordWithVolumes(apijail.Volume{Name: "data", Backup: apijail.Backup{Secret: "s"}}, apijail.Volume{HostPath: "/etc"})
	wanted.Spec.Spec.Command = []string{"app"}
	wanted.Secrets.Values = apijail.SecretValues{"s": {apijail.RepositoryKey: []byte("/etc"), apijail.PasswordKey: []byte("a")}}

	var listed listing

	listed.datasets.value = map[string]driver.Dataset{volume.Dataset("", "data"): {}}

	for want, err := range map[string]error{
		"--allow-host-path":   a.host().CheckSpec(t.Context(), wanted, driver.Sandbox{}),
		"--allow-backup-path": a.checkBackups(&listed, record.Record{}, wanted),
	} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
