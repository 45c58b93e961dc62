package manager_test

import (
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
	node       string
	hostsDir   string
	images     *jailimage.Store // nil: only base images
	now        time.Time
	manager    *manager.Manager
	results    map[string]drift.Result // of the last pass, by target
}

func newFixture(t *testing.T) *fixture {
	b := &fixture{T: t, dir: t.TempDir(), now: time.Unix(1_800_000_000, 0)}
	b.machine = memory.New(t.TempDir(), func() time.Time { return b.now })
	b.do(b.machine.AddImage(b.Context(), pool+"/keel/"+image))
	b.start()
	return b
}

// start starts or restarts the agent, and keeps the host and the records.
func (b *fixture) start() {
	b.Helper()
	k, err := manager.NewManager(b.Context(), b.options())
	b.do(err)
	b.manager = k
}

func (b *fixture) options() manager.Options {
	drv := b.machine.Driver()
	if b.wrap != nil {
		b.wrap(&drv)
	}

	allowed := permission.Policy{HostPaths: []string{b.dir + "/allowed", "/usr"}}
	if b.allowed != nil {
		b.allowed(&allowed)
	}

	return manager.Options{
		Driver: drv, Store: b.store(), Pool: pool, Node: b.node, Subnet: netip.MustParsePrefix("10.77.0.0/29"), MinReady: 5 * time.Second,
		Images: b.images, Allowed: allowed,
		Options:   b.runOptions,
		HostsDir:  b.hostsDir,
		LastLines: func(string) string { return b.output },
		Now:       func() time.Time { return b.now },
		Done:      func(r drift.Result) { b.results[r.Target] = r },
	}
}

func (b *fixture) store() *manager.Store {
	b.Helper()
	tree, err := host.OpenTree(b.dir)
	b.do(err)
	b.Cleanup(func() { _ = tree.Close() })
	return manager.NewStore(tree)
}

func (b *fixture) do(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

// pass advances the clock and makes one pass.
func (b *fixture) pass(later time.Duration) {
	b.Helper()
	b.now = b.now.Add(later)
	b.results = map[string]drift.Result{}
	b.manager.Pass(b.Context())
}

// up applies a jail and checks that it runs.
func (b *fixture) up(name string, edit func(*apijail.Spec)) {
	b.Helper()
	b.do(b.manager.Record(b.Context(), spec(name, edit)))
	b.pass(0)
	b.ok(name)
	b.running(name, true)
}

func (b *fixture) result(name string) drift.Result {
	b.Helper()
	r, ok := b.results["jail/"+name]
	if !ok {
		b.Fatalf("%s did not run", name)
	}
	return r
}

func (b *fixture) ok(name string) {
	b.Helper()
	if r := b.result(name); r.Err != nil {
		b.Fatalf("run of %s: %v", name, r.Err)
	}
}

func (b *fixture) fails(name, want string) {
	b.Helper()
	if r := b.result(name); r.Err == nil || !strings.Contains(r.Err.Error(), want) {
		b.Fatalf("run of %s: got %v, want %s", name, r.Err, want)
	}
}

func (b *fixture) running(name string, want bool) {
	b.Helper()
	list, err := b.machine.Driver().Jails.List(b.Context())
	b.do(err)
	if got := list[driver.JailName(name)].Alive; got != want {
		b.Fatalf("%s: running is %v, want %v", name, got, want)
	}
}

// took lists the outcomes of the steps in a run.
func (b *fixture) took(name string) []string {
	b.Helper()
	var texts []string
	for _, o := range b.result(name).Steps {
		texts = append(texts, o.Step.Text)
	}
	return texts
}

func (b *fixture) equal(what string, got, want any) {
	b.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		b.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// contents lists everything on the host except images and bridges.
func (b *fixture) contents() []string {
	var lines []string
	for _, line := range b.machine.Contents() {
		if !strings.HasPrefix(line, "dataset tank/keel/base/") && !strings.HasPrefix(line, "bridge ") {
			lines = append(lines, line)
		}
	}
	return lines
}

// records lists the files of the store, without the labels of volumes.
func (b *fixture) records() []string {
	b.Helper()
	entries, err := os.ReadDir(b.dir)
	b.do(err)
	var names []string
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), ".volume.json") {
			names = append(names, e.Name())
		}
	}
	return names
}

func (b *fixture) read(file string) string {
	b.Helper()
	data, err := os.ReadFile(filepath.Join(b.dir, file))
	b.do(err)
	return string(data)
}

func (b *fixture) write(file, text string) {
	b.Helper()
	b.do(os.WriteFile(filepath.Join(b.dir, file), []byte(text), 0o600))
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
func (b *fixture) has(line string) bool { return slices.Contains(b.machine.Contents(), line) }

// breakStore makes writing records fail, for root too: a directory is in place of the
// file.
func (b *fixture) breakStore() {
	b.Helper()
	file := filepath.Join(b.dir, "web.jail.json")
	b.do(os.Rename(file, file+".away"))
	b.do(os.MkdirAll(filepath.Join(file, "full"), 0o700))
}

func (b *fixture) fixStore() {
	b.Helper()
	file := filepath.Join(b.dir, "web.jail.json")
	b.do(os.RemoveAll(file))
	b.do(os.Rename(file+".away", file))
}

func (b *fixture) says(err error, want string) {
	b.Helper()

	if !strings.Contains(fmt.Sprint(err), want) {
		b.Errorf("got %v, want %s", err, want)
	}
}
