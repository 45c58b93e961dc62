package manager_test

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	jailimage "github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

const (
	pool  = "tank"
	image = "base/15.0-web"
)

// fixture is a host with an agent. The test drives its passes and its clock.
type fixture struct {
	output string // of every jail
	*testing.T
	machine    *memory.Simulator
	dir        string // of the records
	runOptions drift.Options
	wrap       func(*driver.Driver)     // nil: use the machine's own driver
	allowed    func(*permission.Policy) // may change what the agent allows
	traffic    manager.Traffic          // nil: no Ingress
	ingresses  manager.IngressStore
	node       string
	hostsDir   string
	images     *jailimage.Store // nil: only base images
	now        time.Time
	manager    *manager.Manager
	results    map[string]drift.Result // of the last pass, by target
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{T: t, dir: t.TempDir(), now: time.Unix(1_800_000_000, 0)}
	f.machine = memory.New(t.TempDir(), func() time.Time { return f.now })
	f.do(f.machine.AddImage(f.Context(), pool+"/keel/"+image))
	f.start()
	return f
}

// start starts or restarts the agent, and keeps the host and the records.
func (f *fixture) start() {
	f.Helper()
	k, err := manager.NewManager(f.Context(), f.options())
	f.do(err)
	f.manager = k
}

func (f *fixture) options() manager.Options {
	drv := f.machine.Driver()
	if f.wrap != nil {
		f.wrap(&drv)
	}

	allowed := permission.Policy{HostPaths: []string{f.dir + "/allowed", "/usr"}}
	if f.allowed != nil {
		f.allowed(&allowed)
	}

	return manager.Options{
		Driver: drv, Store: f.store(), Pool: pool, Node: f.node, Subnet: netip.MustParsePrefix("10.77.0.0/29"), MinReady: 5 * time.Second,
		Images: f.images, Allowed: allowed,
		Options:   f.runOptions,
		Traffic:   f.traffic,
		Output:    func(context.Context, string, time.Time) string { return f.output },
		Ingresses: f.ingresses,
		HostsDir:  f.hostsDir,
		LastLines: func(string) string { return f.output },
		Now:       func() time.Time { return f.now },
		Done:      func(r drift.Result) { f.results[r.Target] = r },
	}
}

func (f *fixture) store() *manager.Store {
	f.Helper()
	tree, err := host.OpenTree(f.dir)
	f.do(err)
	f.Cleanup(func() { _ = tree.Close() })
	return manager.NewStore(tree)
}

func (f *fixture) do(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// pass advances the clock and makes one pass.
func (f *fixture) pass(later time.Duration) {
	f.Helper()
	f.now = f.now.Add(later)
	f.results = map[string]drift.Result{}
	f.manager.Pass(f.Context())
}

// up applies a jail and checks that it runs.
func (f *fixture) up(name string, edit func(*apijail.Spec)) {
	f.Helper()
	f.do(f.manager.Record(f.Context(), spec(name, edit)))
	f.pass(0)
	f.ok(name)
	f.running(name, true)
}

func (f *fixture) result(name string) drift.Result {
	f.Helper()
	r, ok := f.results["jail/"+name]
	if !ok {
		f.Fatalf("%s did not run", name)
	}
	return r
}

func (f *fixture) ok(name string) {
	f.Helper()
	if r := f.result(name); r.Err != nil {
		f.Fatalf("run of %s: %v", name, r.Err)
	}
}

func (f *fixture) fails(name, want string) {
	f.Helper()
	if r := f.result(name); r.Err == nil || !strings.Contains(r.Err.Error(), want) {
		f.Fatalf("run of %s: got %v, want %s", name, r.Err, want)
	}
}

func (f *fixture) running(name string, want bool) {
	f.Helper()
	list, err := f.machine.Driver().Jails.List(f.Context())
	f.do(err)
	if got := list[driver.JailName(name)].Alive; got != want {
		f.Fatalf("%s: running is %v, want %v", name, got, want)
	}
}

// took lists the outcomes of the steps in a run.
func (f *fixture) took(name string) []string {
	f.Helper()
	var texts []string
	for _, o := range f.result(name).Steps {
		texts = append(texts, o.Step.Text)
	}
	return texts
}

func (f *fixture) equal(what string, got, want any) {
	f.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		f.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// contents lists everything on the host except images and bridges.
func (f *fixture) contents() []string {
	var lines []string
	for _, line := range f.machine.Contents() {
		if !strings.HasPrefix(line, "dataset tank/keel/base/") && !strings.HasPrefix(line, "bridge ") {
			lines = append(lines, line)
		}
	}
	return lines
}

// records lists the files of the store, without the labels of volumes.
func (f *fixture) records() []string {
	f.Helper()
	entries, err := os.ReadDir(f.dir)
	f.do(err)
	var names []string
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), ".volume.json") {
			names = append(names, e.Name())
		}
	}
	return names
}

func (f *fixture) read(file string) string {
	f.Helper()
	data, err := os.ReadFile(filepath.Join(f.dir, file))
	f.do(err)
	return string(data)
}

func (f *fixture) write(file, text string) {
	f.Helper()
	f.do(os.WriteFile(filepath.Join(f.dir, file), []byte(text), 0o600))
}

// spec returns a jail with one volume.
func spec(name string, edit func(*apijail.Spec)) *apijail.Jail {
	j := &apijail.Jail{APIVersion: apijail.APIVersion, Kind: apijail.Kind, Metadata: apijail.Metadata{Name: name},
		Spec: apijail.Spec{
			Image:         image,
			Command:       []string{"/usr/local/sbin/" + name, "-f"},
			Network:       apijail.Network{VNET: new(true), Bridge: "keel0", Address: "10.0.60.5/24"},
			Resources:     apijail.Resources{CPU: "1.5", Memory: "512M"},
			RestartPolicy: apijail.Always,
			Volumes:       []apijail.Volume{{Name: name + "-data", MountPath: "/var/db", Size: "8G"}},
		}}
	if edit != nil {
		edit(&j.Spec)
	}
	return j
}

// has reports whether a line is among the host's contents.
func (f *fixture) has(line string) bool { return slices.Contains(f.machine.Contents(), line) }

// breakStore makes writing records fail, for root too: a directory is in place of the
// file.
func (f *fixture) breakStore() {
	f.Helper()
	file := filepath.Join(f.dir, "web.jail.json")
	f.do(os.Rename(file, file+".away"))
	f.do(os.MkdirAll(filepath.Join(file, "full"), 0o700))
}

func (f *fixture) fixStore() {
	f.Helper()
	file := filepath.Join(f.dir, "web.jail.json")
	f.do(os.RemoveAll(file))
	f.do(os.Rename(file+".away", file))
}

func (f *fixture) says(err error, want string) {
	f.Helper()

	if !strings.Contains(fmt.Sprint(err), want) {
		f.Errorf("got %v, want %s", err, want)
	}
}
