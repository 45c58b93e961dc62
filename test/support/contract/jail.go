package contract

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
)

// JailHost is a host for testing a jail driver.
type JailHost struct {
	// Driver returns the driver of a host that has the image and nothing from earlier
	// scenarios.
	Driver func(t *testing.T) driver.Driver
	Image  string   // a dataset
	Pool   string   // parent of the datasets that the scenarios create
	Sleep  []string // a command in the image that runs until it gets a signal
	// Talk is a command in the image that copies stdin to stdout, writes its user's name to
	// stderr, and exits with status 3.
	Talk []string
	// Restart returns the driver of a restarted agent on the same host.
	Restart func(t *testing.T, d driver.Driver) driver.Driver
	// Unlimited returns the driver of a host that cannot limit jails. Nil leaves out the
	// scenario: a real host has limits or has none.
	Unlimited func(t *testing.T) driver.Driver
	// Exit makes the Sleep process in a jail exit with status 3.
	Exit func(t *testing.T, d driver.Driver, name string)
	// Foreign creates a link that is not Keel's.
	Foreign func(t *testing.T, d driver.Driver, name string)
	// Traffic is nil for a simulation, which has no packets.
	Traffic *Traffic
}

type jailScenario struct {
	name string
	run  func(*jailFixture)
}

// JailDriver runs the contract of jail drivers. The scenarios cover known differences
// between fakes and real hosts.
func JailDriver(t *testing.T, h JailHost) {
	scenarios := []jailScenario{
		{"jail: what is not there is ErrNotFound", (*jailFixture).absentJail},
		{"jail: made, empty, listed", (*jailFixture).createdJail},
		{"jail: a second one of its name is ErrExists", (*jailFixture).secondJail},
		{"jail: started is alive, and destroyed is gone", (*jailFixture).jailLives},
		{"jail: started again, the earlier command is gone", (*jailFixture).startedAgain},
		{"jail: a command that exited has an exit status, until it is started again", (*jailFixture).exited},
		{"jail: a stopped command ends by SIGTERM, and the jail stays", (*jailFixture).stopped},
		{"jail: a restarted agent finds the command, and its exit status", (*jailFixture).restarted},
		{"jail: another command has streams, a user and an exit status", (*jailFixture).exec},
		{"jail: another command can have a terminal", (*jailFixture).execInTerminal},
		{"jail: another command ends with its caller", (*jailFixture).execCancelled},
		{"jail: one whose name begins with that of another is left alone", (*jailFixture).neighbour},
		{"jail: limits are replaced, outlive the jail and are removed", (*jailFixture).limits},
		{"dataset: what is not there is ErrNotFound", (*jailFixture).absentDataset},
		{"dataset: the free space is known", (*jailFixture).space},
		{"dataset: an operator learns how to make an image", (*jailFixture).newImage},
		{"dataset: two clones of one image", (*jailFixture).clones},
		{"dataset: a volume made twice keeps its quota", (*jailFixture).volume},
		{"dataset: destroyed at once after its running jail", (*jailFixture).destroyAtOnce},
		{"dataset: busy while a jail has it", (*jailFixture).busyByJail},
		{"dataset: busy while it is mounted, and while something is mounted in it", (*jailFixture).busyByMount},
		{"mount: listed after it was made", (*jailFixture).mounted},
		{"mount: twice is once", (*jailFixture).mountedTwice},
		{"mount: not over another", (*jailFixture).mountedOver},
		{"mount: not while a jail has the root", (*jailFixture).mountedInJail},
		{"mount: of what is not there is ErrNotFound", (*jailFixture).mountedNothing},
		{"mount: unmounted twice is ErrNotMounted", (*jailFixture).unmounted},
		{"network: without the bridge nothing is made", (*jailFixture).noBridge},
		{"network: without the jail nothing is made", (*jailFixture).noJail},
		{"network: a bridge made twice keeps its addresses", (*jailFixture).bridgeTwice},
		{"network: attached, and attached again", (*jailFixture).attached},
		{"network: a link keeps its MACs", (*jailFixture).macs},
		{"network: two jails on one subnet", (*jailFixture).twoJails},
		{"network: two subnets on one bridge keep both gateways", (*jailFixture).twoSubnets},
		{"network: a link of another jail is ErrExists", (*jailFixture).othersLink},
		{"network: a link to another bridge is ErrExists", (*jailFixture).otherBridge},
		{"network: a link that is not Keel's is ErrExists", (*jailFixture).foreignLink},
		{"network: detached while running, and again", (*jailFixture).detached},
		{"network: unused gateways are pruned", (*jailFixture).pruned},
		{"network: ports are published, replaced and pruned", (*jailFixture).published},
		{"dataset: a root has a quota", (*jailFixture).rootQuota},
		{"dataset: appears only with its complete content", (*jailFixture).filled},
		{"network: a link can be used again after its jail was destroyed", (*jailFixture).orphan},
	}

	scenarios = append(scenarios, sandboxScenarios()...)

	if h.Unlimited != nil {
		scenarios = append(scenarios, jailScenario{
			"jail: a host without limits reports that",
			(*jailFixture).unlimited,
		})
	}

	if h.Traffic != nil {
		scenarios = append(scenarios, h.Traffic.scenarios()...)
	}

	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			f := &jailFixture{T: t, h: h, d: h.Driver(t)}
			s.run(f)
		})
	}
}

// jailFixture is the host of one scenario.
type jailFixture struct {
	*testing.T
	h JailHost
	d driver.Driver
}

func (f *jailFixture) do(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *jailFixture) is(err, want error) {
	f.Helper()
	if !errors.Is(err, want) {
		f.Errorf("got %v, want %v", err, want)
	}
}

func (f *jailFixture) dataset(name string) string { return f.h.Pool + "/" + name }

func (f *jailFixture) path(name string) string {
	return f.d.Datasets.Path(f.dataset(name))
}

// jail creates a jail with its own root.
func (f *jailFixture) jail(name string) {
	f.Helper()
	f.do(f.d.Datasets.Clone(f.Context(), f.h.Image, f.dataset(name), 0))
	f.do(f.d.Jails.Create(f.Context(), driver.Config{Name: name, Hostname: name, Root: f.path(name)}))
}

func (f *jailFixture) jails() map[string]driver.Running {
	f.Helper()
	list, err := f.d.Jails.List(f.Context())
	f.do(err)

	return list
}

func (f *jailFixture) datasets() map[string]driver.Dataset {
	f.Helper()
	list, err := f.d.Datasets.List(f.Context())
	f.do(err)

	return list
}

func (f *jailFixture) space() {
	free, err := f.d.Datasets.Free(f.Context())
	if err != nil || free <= 0 {
		f.Errorf("%d bytes, %v", free, err)
	}
}

func (f *jailFixture) newImage() {
	if how := f.d.NewImage("base/new", f.dataset("base/new")); !strings.Contains(how, "base/new") {
		f.Errorf("got %q", how)
	}
}

// mountsOn lists what is mounted on target.
func (f *jailFixture) mountsOn(target string) []string {
	f.Helper()
	list, err := f.d.Mounts.List(f.Context())
	f.do(err)

	var sources []string
	for _, m := range list {
		if m.Target == target {
			sources = append(sources, m.Source)
		}
	}

	return sources
}

func (f *jailFixture) equal(what string, got, want any) {
	f.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		f.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func (f *jailFixture) absentJail() {
	ctx := f.Context()
	jails := f.d.Jails

	f.is(jails.Destroy(ctx, "ka"), driver.ErrNotFound)
	f.is(jails.Start(ctx, "ka", driver.Command{Argv: f.h.Sleep}), driver.ErrNotFound)
	f.is(jails.Stop(ctx, "ka"), driver.ErrNotFound)

	_, err := jails.Exec(ctx, "ka", driver.Command{Argv: f.h.Talk}, command.Streams{Out: io.Discard, Err: io.Discard})
	f.is(err, driver.ErrNotFound)

	f.is(jails.Forget(ctx, "ka"), nil)
	f.is(jails.SetLimits(ctx, "ka", driver.Limits{CPU: 100, Memory: 1 << 30}), driver.ErrNotFound)
	f.is(jails.RemoveLimits(ctx, "ka"), nil)
	f.is(jails.Create(ctx, driver.Config{Name: "ka", Hostname: "ka", Root: f.path("ka")}), driver.ErrNotFound)

	if _, ok := f.jails()["ka"]; ok {
		f.Error("a jail that was never made is listed")
	}
}

func (f *jailFixture) createdJail() {
	f.jail("ka")
	f.equal("jail", f.jails()["ka"], driver.Running{Root: f.path("ka"), HostUsers: f.d.OS == "linux"})
}

func (f *jailFixture) secondJail() {
	f.jail("ka")
	f.do(f.d.Datasets.Clone(f.Context(), f.h.Image, f.dataset("kb"), 0))
	f.is(f.d.Jails.Create(f.Context(), driver.Config{Name: "ka", Hostname: "ka", Root: f.path("kb")}), driver.ErrExists)
	f.equal("jail", f.jails()["ka"].Root, f.path("ka"))
}

func (f *jailFixture) limits() {
	ctx := f.Context()
	jails := f.d.Jails

	current := func() (l driver.Limits, ok bool) {
		list, err := jails.Limits(ctx)
		f.do(err)
		l, ok = list["ka"]

		return l, ok
	}

	f.jail("ka")

	if l, ok := current(); ok {
		f.Errorf("a new jail has limits: %v", l)
	}

	f.do(jails.SetLimits(ctx, "ka", driver.Limits{CPU: 200, Memory: 1 << 30}))
	f.do(jails.SetLimits(ctx, "ka", driver.Limits{CPU: 50, Memory: 1 << 28, PIDs: 64}))
	f.do(jails.Destroy(ctx, "ka"))
	l, _ := current()
	f.equal("limits", l, driver.Limits{CPU: 50, Memory: 1 << 28, PIDs: 64})
	f.do(jails.RemoveLimits(ctx, "ka"))
	f.do(jails.RemoveLimits(ctx, "ka"))

	if l, ok := current(); ok {
		f.Errorf("limits after their removal: %v", l)
	}
}

func (f *jailFixture) absentDataset() {
	ctx := f.Context()
	datasets := f.d.Datasets
	f.is(datasets.Destroy(ctx, f.dataset("ka")), driver.ErrNotFound)
	f.is(datasets.SetQuota(ctx, f.dataset("ka"), 1<<20), driver.ErrNotFound)
	f.is(datasets.Clone(ctx, f.h.Image+"-none", f.dataset("ka"), 0), driver.ErrNotFound)

	if _, ok := f.datasets()[f.dataset("ka")]; ok {
		f.Error("a clone of nothing is listed")
	}
}

func (f *jailFixture) clones() {
	ctx := f.Context()
	datasets := f.d.Datasets
	f.do(datasets.Clone(ctx, f.h.Image, f.dataset("ka"), 0))
	f.do(datasets.Clone(ctx, f.h.Image, f.dataset("kb"), 0))
	f.is(datasets.Clone(ctx, f.h.Image, f.dataset("ka"), 0), driver.ErrExists)

	for _, name := range []string{f.h.Image, f.dataset("ka"), f.dataset("kb")} {
		if _, ok := f.datasets()[name]; !ok {
			f.Errorf("%s is not listed", name)
		}
	}

	origins := []string{f.datasets()[f.dataset("ka")].Origin, f.datasets()[f.h.Image].Origin}
	f.equal("origins", origins, []string{f.h.Image, ""})

	f.do(datasets.Destroy(ctx, f.dataset("ka")))
	f.is(datasets.Destroy(ctx, f.dataset("ka")), driver.ErrNotFound)
}

func (f *jailFixture) volume() {
	ctx := f.Context()
	datasets := f.d.Datasets

	quota := func(want int64) {
		f.Helper()
		f.equal("quota", f.datasets()[f.dataset("v")].Quota, want)
	}

	f.do(datasets.Create(ctx, f.dataset("v"), 64<<20, nil))
	quota(64 << 20)
	f.do(datasets.Create(ctx, f.dataset("v"), 128<<20, nil))
	quota(64 << 20)
	f.do(datasets.SetQuota(ctx, f.dataset("v"), 128<<20))
	quota(128 << 20)
}

func (f *jailFixture) rootQuota() {
	f.do(f.d.Datasets.CanDestroy(f.Context(), f.dataset("ka")))
	f.do(f.d.Datasets.Clone(f.Context(), f.h.Image, f.dataset("ka"), 1<<30))
	f.equal("quota", f.datasets()[f.dataset("ka")].Quota, int64(1<<30))
	f.do(f.d.Datasets.CanDestroy(f.Context(), f.dataset("ka")))
}

func (f *jailFixture) filled() {
	if f.d.OS == "" {
		return // a simulation has no files
	}

	listed := func() bool {
		_, ok := f.datasets()[f.dataset("v")]
		return ok
	}

	for _, result := range []error{io.ErrUnexpectedEOF, nil} {
		fill := func(dir string) error {
			f.equal("listed while it is filled", listed(), false)
			f.do(os.Mkdir(dir+"/data", 0o755))
			return result
		}

		f.is(f.d.Datasets.Create(f.Context(), f.dataset("v"), 64<<20, fill), result)
		f.equal("listed", listed(), result == nil)
	}

	fillAgain := func(string) error { return errors.New("filled twice") }
	f.do(f.d.Datasets.Create(f.Context(), f.dataset("v"), 64<<20, fillAgain))
}

func (f *jailFixture) destroyAtOnce() {
	f.jail("ka")
	f.start("ka")
	f.do(f.d.Jails.Destroy(f.Context(), "ka"))

	if err := f.d.Datasets.Destroy(f.Context(), f.dataset("ka")); !errors.Is(err, driver.ErrHeld) {
		f.do(err)
	}
}

func (f *jailFixture) busyByJail() {
	f.jail("ka")
	f.is(f.d.Datasets.Destroy(f.Context(), f.dataset("ka")), driver.ErrBusy)

	if _, ok := f.datasets()[f.dataset("ka")]; !ok {
		f.Error("a busy dataset is gone")
	}
}

// mount creates a root and a volume and mounts it on /data.
func (f *jailFixture) mount() (source, target string) {
	f.Helper()
	f.do(f.d.Datasets.Clone(f.Context(), f.h.Image, f.dataset("ka"), 0))
	f.do(f.d.Datasets.Create(f.Context(), f.dataset("v"), 64<<20, nil))
	f.do(f.d.Mounts.Mount(f.Context(), f.path("v"), f.path("ka"), "/data/deep", false))

	return f.path("v"), f.path("ka") + "/data/deep"
}

func (f *jailFixture) busyByMount() {
	_, target := f.mount()
	f.is(f.d.Datasets.Destroy(f.Context(), f.dataset("v")), driver.ErrBusy)
	f.is(f.d.Datasets.Destroy(f.Context(), f.dataset("ka")), driver.ErrBusy)
	f.do(f.d.Mounts.Unmount(f.Context(), target))
	f.do(f.d.Datasets.Destroy(f.Context(), f.dataset("v")))
	f.do(f.d.Datasets.Destroy(f.Context(), f.dataset("ka")))
}

func (f *jailFixture) mounted() {
	source, target := f.mount()
	f.equal("mounts", f.mountsOn(target), []string{source})
}

func (f *jailFixture) mountedTwice() {
	source, target := f.mount()
	f.do(f.d.Datasets.Create(f.Context(), f.dataset("w"), 64<<20, nil))
	f.do(f.d.Mounts.Mount(f.Context(), f.path("w"), f.path("ka"), "/data/deep/er", false))
	f.do(f.d.Mounts.Mount(f.Context(), source, f.path("ka"), "/data/deep", false))
	f.equal("mounts", f.mountsOn(target), []string{source})
}

func (f *jailFixture) mountedOver() {
	source, target := f.mount()
	f.do(f.d.Datasets.Create(f.Context(), f.dataset("w"), 64<<20, nil))
	f.is(f.d.Mounts.Mount(f.Context(), f.path("w"), f.path("ka"), "/data/deep", false), driver.ErrExists)
	f.equal("mounts", f.mountsOn(target), []string{source})
}

func (f *jailFixture) mountedInJail() {
	source, target := f.mount()
	f.do(f.d.Jails.Create(f.Context(), driver.Config{Name: "ka", Hostname: "ka", Root: f.path("ka")}))
	f.do(f.d.Mounts.Mount(f.Context(), source, f.path("ka"), "/data/deep", false))
	f.is(f.d.Mounts.Mount(f.Context(), source, f.path("ka"), "/other", false), driver.ErrBusy)
	f.equal("mounts", append(f.mountsOn(target), f.mountsOn(f.path("ka")+"/other")...), []string{source})
}

func (f *jailFixture) mountedNothing() {
	f.do(f.d.Datasets.Clone(f.Context(), f.h.Image, f.dataset("ka"), 0))
	f.is(f.d.Mounts.Mount(f.Context(), f.path("v"), f.path("ka"), "/data", false), driver.ErrNotFound)
	f.is(f.d.Mounts.Mount(f.Context(), f.path("ka"), f.path("kb"), "/data", false), driver.ErrNotFound)
	f.equal("mounts", f.mountsOn(f.path("ka")+"/data"), []string(nil))
}

func (f *jailFixture) unmounted() {
	_, target := f.mount()
	f.do(f.d.Mounts.Unmount(f.Context(), target))
	f.equal("mounts", f.mountsOn(target), []string(nil))
	f.is(f.d.Mounts.Unmount(f.Context(), target), driver.ErrNotMounted)
	f.is(f.d.Mounts.Unmount(f.Context(), f.path("ka")+"/never"), driver.ErrNotMounted)
}
