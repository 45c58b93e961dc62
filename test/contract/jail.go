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
			b := &jailFixture{T: t, h: h, d: h.Driver(t)}
			s.run(b)
		})
	}
}

// jailFixture is the host of one scenario.
type jailFixture struct {
	*testing.T
	h JailHost
	d driver.Driver
}

func (b *jailFixture) do(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *jailFixture) is(err, want error) {
	b.Helper()
	if !errors.Is(err, want) {
		b.Errorf("got %v, want %v", err, want)
	}
}

func (b *jailFixture) dataset(name string) string { return b.h.Pool + "/" + name }

func (b *jailFixture) path(name string) string {
	return b.d.Datasets.Path(b.dataset(name))
}

// jail creates a jail with its own root.
func (b *jailFixture) jail(name string) {
	b.Helper()
	b.do(b.d.Datasets.Clone(b.Context(), b.h.Image, b.dataset(name), 0))
	b.do(b.d.Jails.Create(b.Context(), driver.Config{Name: name, Hostname: name, Root: b.path(name)}))
}

func (b *jailFixture) jails() map[string]driver.Running {
	b.Helper()
	list, err := b.d.Jails.List(b.Context())
	b.do(err)

	return list
}

func (b *jailFixture) datasets() map[string]driver.Dataset {
	b.Helper()
	list, err := b.d.Datasets.List(b.Context())
	b.do(err)

	return list
}

func (b *jailFixture) space() {
	free, err := b.d.Datasets.Free(b.Context())
	if err != nil || free <= 0 {
		b.Errorf("%d bytes, %v", free, err)
	}
}

func (b *jailFixture) newImage() {
	if how := b.d.NewImage("base/new", b.dataset("base/new")); !strings.Contains(how, "base/new") {
		b.Errorf("got %q", how)
	}
}

// mountsOn lists what is mounted on target.
func (b *jailFixture) mountsOn(target string) []string {
	b.Helper()
	list, err := b.d.Mounts.List(b.Context())
	b.do(err)

	var sources []string
	for _, m := range list {
		if m.Target == target {
			sources = append(sources, m.Source)
		}
	}

	return sources
}

func (b *jailFixture) equal(what string, got, want any) {
	b.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		b.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func (b *jailFixture) absentJail() {
	ctx := b.Context()
	jails := b.d.Jails

	b.is(jails.Destroy(ctx, "ka"), driver.ErrNotFound)
	b.is(jails.Start(ctx, "ka", driver.Command{Argv: b.h.Sleep}), driver.ErrNotFound)
	b.is(jails.Stop(ctx, "ka"), driver.ErrNotFound)

	_, err := jails.Exec(ctx, "ka", driver.Command{Argv: b.h.Talk}, command.Streams{Out: io.Discard, Err: io.Discard})
	b.is(err, driver.ErrNotFound)

	b.is(jails.Forget(ctx, "ka"), nil)
	b.is(jails.SetLimits(ctx, "ka", driver.Limits{CPU: 100, Memory: 1 << 30}), driver.ErrNotFound)
	b.is(jails.RemoveLimits(ctx, "ka"), nil)
	b.is(jails.Create(ctx, driver.Config{Name: "ka", Hostname: "ka", Root: b.path("ka")}), driver.ErrNotFound)

	if _, ok := b.jails()["ka"]; ok {
		b.Error("a jail that was never made is listed")
	}
}

func (b *jailFixture) createdJail() {
	b.jail("ka")
	b.equal("jail", b.jails()["ka"], driver.Running{Root: b.path("ka"), HostUsers: b.d.OS == "linux"})
}

func (b *jailFixture) secondJail() {
	b.jail("ka")
	b.do(b.d.Datasets.Clone(b.Context(), b.h.Image, b.dataset("kb"), 0))
	b.is(b.d.Jails.Create(b.Context(), driver.Config{Name: "ka", Hostname: "ka", Root: b.path("kb")}), driver.ErrExists)
	b.equal("jail", b.jails()["ka"].Root, b.path("ka"))
}

func (b *jailFixture) limits() {
	ctx := b.Context()
	jails := b.d.Jails

	current := func() (l driver.Limits, ok bool) {
		list, err := jails.Limits(ctx)
		b.do(err)
		l, ok = list["ka"]

		return l, ok
	}

	b.jail("ka")

	if l, ok := current(); ok {
		b.Errorf("a new jail has limits: %v", l)
	}

	b.do(jails.SetLimits(ctx, "ka", driver.Limits{CPU: 200, Memory: 1 << 30}))
	b.do(jails.SetLimits(ctx, "ka", driver.Limits{CPU: 50, Memory: 1 << 28, PIDs: 64}))
	b.do(jails.Destroy(ctx, "ka"))
	l, _ := current()
	b.equal("limits", l, driver.Limits{CPU: 50, Memory: 1 << 28, PIDs: 64})
	b.do(jails.RemoveLimits(ctx, "ka"))
	b.do(jails.RemoveLimits(ctx, "ka"))

	if l, ok := current(); ok {
		b.Errorf("limits after their removal: %v", l)
	}
}

func (b *jailFixture) absentDataset() {
	ctx := b.Context()
	datasets := b.d.Datasets
	b.is(datasets.Destroy(ctx, b.dataset("ka")), driver.ErrNotFound)
	b.is(datasets.SetQuota(ctx, b.dataset("ka"), 1<<20), driver.ErrNotFound)
	b.is(datasets.Clone(ctx, b.h.Image+"-none", b.dataset("ka"), 0), driver.ErrNotFound)

	if _, ok := b.datasets()[b.dataset("ka")]; ok {
		b.Error("a clone of nothing is listed")
	}
}

func (b *jailFixture) clones() {
	ctx := b.Context()
	datasets := b.d.Datasets
	b.do(datasets.Clone(ctx, b.h.Image, b.dataset("ka"), 0))
	b.do(datasets.Clone(ctx, b.h.Image, b.dataset("kb"), 0))
	b.is(datasets.Clone(ctx, b.h.Image, b.dataset("ka"), 0), driver.ErrExists)

	for _, name := range []string{b.h.Image, b.dataset("ka"), b.dataset("kb")} {
		if _, ok := b.datasets()[name]; !ok {
			b.Errorf("%s is not listed", name)
		}
	}

	origins := []string{b.datasets()[b.dataset("ka")].Origin, b.datasets()[b.h.Image].Origin}
	b.equal("origins", origins, []string{b.h.Image, ""})

	b.do(datasets.Destroy(ctx, b.dataset("ka")))
	b.is(datasets.Destroy(ctx, b.dataset("ka")), driver.ErrNotFound)
}

func (b *jailFixture) volume() {
	ctx := b.Context()
	datasets := b.d.Datasets

	quota := func(want int64) {
		b.Helper()
		b.equal("quota", b.datasets()[b.dataset("v")].Quota, want)
	}

	b.do(datasets.Create(ctx, b.dataset("v"), 64<<20, nil))
	quota(64 << 20)
	b.do(datasets.Create(ctx, b.dataset("v"), 128<<20, nil))
	quota(64 << 20)
	b.do(datasets.SetQuota(ctx, b.dataset("v"), 128<<20))
	quota(128 << 20)
}

func (b *jailFixture) rootQuota() {
	b.do(b.d.Datasets.CanDestroy(b.Context(), b.dataset("ka")))
	b.do(b.d.Datasets.Clone(b.Context(), b.h.Image, b.dataset("ka"), 1<<30))
	b.equal("quota", b.datasets()[b.dataset("ka")].Quota, int64(1<<30))
	b.do(b.d.Datasets.CanDestroy(b.Context(), b.dataset("ka")))
}

func (b *jailFixture) filled() {
	if b.d.OS == "" {
		return // a simulation has no files
	}

	listed := func() bool {
		_, ok := b.datasets()[b.dataset("v")]
		return ok
	}

	for _, result := range []error{io.ErrUnexpectedEOF, nil} {
		fill := func(dir string) error {
			b.equal("listed while it is filled", listed(), false)
			b.do(os.Mkdir(dir+"/data", 0o755))
			return result
		}

		b.is(b.d.Datasets.Create(b.Context(), b.dataset("v"), 64<<20, fill), result)
		b.equal("listed", listed(), result == nil)
	}

	fillAgain := func(string) error { return errors.New("filled twice") }
	b.do(b.d.Datasets.Create(b.Context(), b.dataset("v"), 64<<20, fillAgain))
}

func (b *jailFixture) destroyAtOnce() {
	b.jail("ka")
	b.start("ka")
	b.do(b.d.Jails.Destroy(b.Context(), "ka"))

	if err := b.d.Datasets.Destroy(b.Context(), b.dataset("ka")); !errors.Is(err, driver.ErrHeld) {
		b.do(err)
	}
}

func (b *jailFixture) busyByJail() {
	b.jail("ka")
	b.is(b.d.Datasets.Destroy(b.Context(), b.dataset("ka")), driver.ErrBusy)

	if _, ok := b.datasets()[b.dataset("ka")]; !ok {
		b.Error("a busy dataset is gone")
	}
}

// mount creates a root and a volume and mounts it on /data.
func (b *jailFixture) mount() (source, target string) {
	b.Helper()
	b.do(b.d.Datasets.Clone(b.Context(), b.h.Image, b.dataset("ka"), 0))
	b.do(b.d.Datasets.Create(b.Context(), b.dataset("v"), 64<<20, nil))
	b.do(b.d.Mounts.Mount(b.Context(), b.path("v"), b.path("ka"), "/data/deep", false))

	return b.path("v"), b.path("ka") + "/data/deep"
}

func (b *jailFixture) busyByMount() {
	_, target := b.mount()
	b.is(b.d.Datasets.Destroy(b.Context(), b.dataset("v")), driver.ErrBusy)
	b.is(b.d.Datasets.Destroy(b.Context(), b.dataset("ka")), driver.ErrBusy)
	b.do(b.d.Mounts.Unmount(b.Context(), target))
	b.do(b.d.Datasets.Destroy(b.Context(), b.dataset("v")))
	b.do(b.d.Datasets.Destroy(b.Context(), b.dataset("ka")))
}

func (b *jailFixture) mounted() {
	source, target := b.mount()
	b.equal("mounts", b.mountsOn(target), []string{source})
}

func (b *jailFixture) mountedTwice() {
	source, target := b.mount()
	b.do(b.d.Datasets.Create(b.Context(), b.dataset("w"), 64<<20, nil))
	b.do(b.d.Mounts.Mount(b.Context(), b.path("w"), b.path("ka"), "/data/deep/er", false))
	b.do(b.d.Mounts.Mount(b.Context(), source, b.path("ka"), "/data/deep", false))
	b.equal("mounts", b.mountsOn(target), []string{source})
}

func (b *jailFixture) mountedOver() {
	source, target := b.mount()
	b.do(b.d.Datasets.Create(b.Context(), b.dataset("w"), 64<<20, nil))
	b.is(b.d.Mounts.Mount(b.Context(), b.path("w"), b.path("ka"), "/data/deep", false), driver.ErrExists)
	b.equal("mounts", b.mountsOn(target), []string{source})
}

func (b *jailFixture) mountedInJail() {
	source, target := b.mount()
	b.do(b.d.Jails.Create(b.Context(), driver.Config{Name: "ka", Hostname: "ka", Root: b.path("ka")}))
	b.do(b.d.Mounts.Mount(b.Context(), source, b.path("ka"), "/data/deep", false))
	b.is(b.d.Mounts.Mount(b.Context(), source, b.path("ka"), "/other", false), driver.ErrBusy)
	b.equal("mounts", append(b.mountsOn(target), b.mountsOn(b.path("ka")+"/other")...), []string{source})
}

func (b *jailFixture) mountedNothing() {
	b.do(b.d.Datasets.Clone(b.Context(), b.h.Image, b.dataset("ka"), 0))
	b.is(b.d.Mounts.Mount(b.Context(), b.path("v"), b.path("ka"), "/data", false), driver.ErrNotFound)
	b.is(b.d.Mounts.Mount(b.Context(), b.path("ka"), b.path("kb"), "/data", false), driver.ErrNotFound)
	b.equal("mounts", b.mountsOn(b.path("ka")+"/data"), []string(nil))
}

func (b *jailFixture) unmounted() {
	_, target := b.mount()
	b.do(b.d.Mounts.Unmount(b.Context(), target))
	b.equal("mounts", b.mountsOn(target), []string(nil))
	b.is(b.d.Mounts.Unmount(b.Context(), target), driver.ErrNotMounted)
	b.is(b.d.Mounts.Unmount(b.Context(), b.path("ka")+"/never"), driver.ErrNotMounted)
}
