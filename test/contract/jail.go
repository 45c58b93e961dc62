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
	// Talk is a command in the image that copies its input to its output, writes the name
	// of its user to its error output, and ends with status 3.
	Talk []string
	// Restart returns the driver of a restarted agent on the same host.
	Restart func(t *testing.T, d driver.Driver) driver.Driver
	// Unlimited returns the driver of a host that cannot limit jails. Nil leaves out the
	// scenario: a real host has limits or has none.
	Unlimited func(t *testing.T) driver.Driver
	// Exit ends the process of Sleep in a jail with status 3.
	Exit func(t *testing.T, d driver.Driver, name string)
	// Foreign creates a link that is not Keel's.
	Foreign func(t *testing.T, d driver.Driver, name string)
}

// JailDriver runs the contract of jail drivers. The scenarios cover known differences
// between fakes and real hosts.
func JailDriver(t *testing.T, h JailHost) {
	type scenario struct {
		name string
		run  func(*jailBench)
	}
	scenarios := []scenario{
		{"jail: what is not there is ErrNotFound", (*jailBench).absentJail},
		{"jail: made, empty, listed", (*jailBench).createdJail},
		{"jail: a second one of its name is ErrExists", (*jailBench).secondJail},
		{"jail: started is alive, and destroyed is gone", (*jailBench).jailLives},
		{"jail: started again, the earlier command is gone", (*jailBench).startedAgain},
		{"jail: a command that ended has an exit status, until it is started again", (*jailBench).exited},
		{"jail: a stopped command ends by SIGTERM, and the jail stays", (*jailBench).stopped},
		{"jail: a restarted agent finds the command, and its exit status", (*jailBench).restarted},
		{"jail: another command has streams, a user and an exit status", (*jailBench).exec},
		{"jail: another command can have a terminal", (*jailBench).execInTerminal},
		{"jail: another command ends with its caller", (*jailBench).execCancelled},
		{"jail: one whose name begins with that of another is left alone", (*jailBench).neighbour},
		{"jail: limits are replaced, outlive the jail and are removed", (*jailBench).limits},
		{"dataset: what is not there is ErrNotFound", (*jailBench).absentDataset},
		{"dataset: the free space is known", (*jailBench).space},
		{"dataset: an operator learns how to make an image", (*jailBench).newImage},
		{"dataset: two clones of one image", (*jailBench).clones},
		{"dataset: a volume made twice keeps its quota", (*jailBench).volume},
		{"dataset: destroyed at once after its running jail", (*jailBench).destroyAtOnce},
		{"dataset: busy while a jail has it", (*jailBench).busyByJail},
		{"dataset: busy while it is mounted, and while something is mounted in it", (*jailBench).busyByMount},
		{"mount: listed after it was made", (*jailBench).mounted},
		{"mount: twice is once", (*jailBench).mountedTwice},
		{"mount: not over another", (*jailBench).mountedOver},
		{"mount: not while a jail has the root", (*jailBench).mountedInJail},
		{"mount: of what is not there is ErrNotFound", (*jailBench).mountedNothing},
		{"mount: unmounted twice is ErrNotMounted", (*jailBench).unmounted},
		{"network: without the bridge nothing is made", (*jailBench).noBridge},
		{"network: without the jail nothing is made", (*jailBench).noJail},
		{"network: a bridge made twice keeps its addresses", (*jailBench).bridgeTwice},
		{"network: attached, and attached again", (*jailBench).attached},
		{"network: a link keeps its MACs", (*jailBench).macs},
		{"network: two jails on one subnet", (*jailBench).twoJails},
		{"network: two subnets on one bridge keep both gateways", (*jailBench).twoSubnets},
		{"network: a link of another jail is ErrExists", (*jailBench).othersLink},
		{"network: a link to another bridge is ErrExists", (*jailBench).otherBridge},
		{"network: a link that is not Keel's is ErrExists", (*jailBench).foreignLink},
		{"network: detached while running, and again", (*jailBench).detached},
		{"network: unused gateways are pruned", (*jailBench).pruned},
		{"network: ports are published, replaced and pruned", (*jailBench).published},
		{"dataset: a root has a quota", (*jailBench).rootQuota},
		{"dataset: appears only with its complete content", (*jailBench).filled},
		{"network: a link can be used again after its jail was destroyed", (*jailBench).orphan},
	}
	if h.Unlimited != nil {
		scenarios = append(scenarios, scenario{"jail: a host without limits says so", (*jailBench).unlimited})
	}
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			b := &jailBench{T: t, h: h, d: h.Driver(t)}
			s.run(b)
		})
	}
}

// jailBench is the host of one scenario.
type jailBench struct {
	*testing.T
	h JailHost
	d driver.Driver
}

func (b *jailBench) do(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *jailBench) is(err, want error) {
	b.Helper()
	if !errors.Is(err, want) {
		b.Errorf("got %v, want %v", err, want)
	}
}

func (b *jailBench) dataset(name string) string { return b.h.Pool + "/" + name }

func (b *jailBench) path(name string) string { return b.d.Datasets.Path(b.dataset(name)) }

// jail creates a jail with its own root.
func (b *jailBench) jail(name string) {
	b.Helper()
	b.do(b.d.Datasets.Clone(b.Context(), b.h.Image, b.dataset(name), 0))
	b.do(b.d.Jails.Create(b.Context(), driver.Config{Name: name, Hostname: name, Root: b.path(name)}))
}

func (b *jailBench) jails() map[string]driver.Running {
	b.Helper()
	list, err := b.d.Jails.List(b.Context())
	b.do(err)
	return list
}

func (b *jailBench) datasets() map[string]driver.Dataset {
	b.Helper()
	list, err := b.d.Datasets.List(b.Context())
	b.do(err)
	return list
}

func (b *jailBench) space() {
	free, err := b.d.Datasets.Free(b.Context())
	if err != nil || free <= 0 {
		b.Errorf("%d bytes, %v", free, err)
	}
}

func (b *jailBench) newImage() {
	if how := b.d.NewImage("base/new", b.dataset("base/new")); !strings.Contains(how, "base/new") {
		b.Errorf("got %q", how)
	}
}

// mountsOn lists what is mounted on target.
func (b *jailBench) mountsOn(target string) []string {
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

func (b *jailBench) equal(what string, got, want any) {
	b.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		b.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func (b *jailBench) absentJail() {
	ctx, j := b.Context(), b.d.Jails
	b.is(j.Destroy(ctx, "ka"), driver.ErrNotFound)
	b.is(j.Start(ctx, "ka", driver.Command{Argv: b.h.Sleep}), driver.ErrNotFound)
	b.is(j.Stop(ctx, "ka"), driver.ErrNotFound)
	_, err := j.Exec(ctx, "ka", driver.Command{Argv: b.h.Talk}, command.Streams{Out: io.Discard, Err: io.Discard})
	b.is(err, driver.ErrNotFound)
	b.is(j.Forget(ctx, "ka"), nil)
	b.is(j.SetLimits(ctx, "ka", driver.Limits{CPU: 100, Memory: 1 << 30}), driver.ErrNotFound)
	b.is(j.RemoveLimits(ctx, "ka"), nil)
	b.is(j.Create(ctx, driver.Config{Name: "ka", Hostname: "ka", Root: b.path("ka")}), driver.ErrNotFound)
	if _, ok := b.jails()["ka"]; ok {
		b.Error("a jail that was never made is listed")
	}
}

func (b *jailBench) createdJail() {
	b.jail("ka")
	b.equal("jail", b.jails()["ka"], driver.Running{Root: b.path("ka")})
}

func (b *jailBench) secondJail() {
	b.jail("ka")
	b.do(b.d.Datasets.Clone(b.Context(), b.h.Image, b.dataset("kb"), 0))
	b.is(b.d.Jails.Create(b.Context(), driver.Config{Name: "ka", Hostname: "ka", Root: b.path("kb")}), driver.ErrExists)
	b.equal("jail", b.jails()["ka"].Root, b.path("ka"))
}

func (b *jailBench) limits() {
	ctx, j := b.Context(), b.d.Jails
	in := func() (l driver.Limits, ok bool) {
		list, err := j.Limits(ctx)
		b.do(err)
		l, ok = list["ka"]
		return l, ok
	}
	b.jail("ka")
	if l, ok := in(); ok {
		b.Errorf("a new jail has limits: %v", l)
	}
	b.do(j.SetLimits(ctx, "ka", driver.Limits{CPU: 200, Memory: 1 << 30}))
	b.do(j.SetLimits(ctx, "ka", driver.Limits{CPU: 50, Memory: 1 << 28, PIDs: 64}))
	b.do(j.Destroy(ctx, "ka"))
	l, _ := in()
	b.equal("limits", l, driver.Limits{CPU: 50, Memory: 1 << 28, PIDs: 64})
	b.do(j.RemoveLimits(ctx, "ka"))
	b.do(j.RemoveLimits(ctx, "ka"))
	if l, ok := in(); ok {
		b.Errorf("limits after their removal: %v", l)
	}
}

func (b *jailBench) absentDataset() {
	ctx, d := b.Context(), b.d.Datasets
	b.is(d.Destroy(ctx, b.dataset("ka")), driver.ErrNotFound)
	b.is(d.SetQuota(ctx, b.dataset("ka"), 1<<20), driver.ErrNotFound)
	b.is(d.Clone(ctx, b.h.Image+"-none", b.dataset("ka"), 0), driver.ErrNotFound)
	if _, ok := b.datasets()[b.dataset("ka")]; ok {
		b.Error("a clone of nothing is listed")
	}
}

func (b *jailBench) clones() {
	ctx, d := b.Context(), b.d.Datasets
	b.do(d.Clone(ctx, b.h.Image, b.dataset("ka"), 0))
	b.do(d.Clone(ctx, b.h.Image, b.dataset("kb"), 0))
	b.is(d.Clone(ctx, b.h.Image, b.dataset("ka"), 0), driver.ErrExists)
	for _, name := range []string{b.h.Image, b.dataset("ka"), b.dataset("kb")} {
		if _, ok := b.datasets()[name]; !ok {
			b.Errorf("%s is not listed", name)
		}
	}
	b.equal("origins", []string{b.datasets()[b.dataset("ka")].Origin, b.datasets()[b.h.Image].Origin}, []string{b.h.Image, ""})
	b.do(d.Destroy(ctx, b.dataset("ka")))
	b.is(d.Destroy(ctx, b.dataset("ka")), driver.ErrNotFound)
}

func (b *jailBench) volume() {
	ctx, d := b.Context(), b.d.Datasets
	quota := func(want int64) {
		b.Helper()
		b.equal("quota", b.datasets()[b.dataset("v")].Quota, want)
	}
	b.do(d.Create(ctx, b.dataset("v"), 64<<20, nil))
	quota(64 << 20)
	b.do(d.Create(ctx, b.dataset("v"), 128<<20, nil))
	quota(64 << 20)
	b.do(d.SetQuota(ctx, b.dataset("v"), 128<<20))
	quota(128 << 20)
}

func (b *jailBench) rootQuota() {
	b.do(b.d.Datasets.CanDestroy(b.Context(), b.dataset("ka")))
	b.do(b.d.Datasets.Clone(b.Context(), b.h.Image, b.dataset("ka"), 1<<30))
	b.equal("quota", b.datasets()[b.dataset("ka")].Quota, int64(1<<30))
	b.do(b.d.Datasets.CanDestroy(b.Context(), b.dataset("ka")))
}

func (b *jailBench) filled() {
	if b.d.OS == "" {
		return // a simulation has no files
	}
	listed := func() bool { _, ok := b.datasets()[b.dataset("v")]; return ok }
	for _, result := range []error{io.ErrUnexpectedEOF, nil} {
		b.is(b.d.Datasets.Create(b.Context(), b.dataset("v"), 64<<20, func(dir string) error {
			b.equal("listed while it is filled", listed(), false)
			b.do(os.Mkdir(dir+"/data", 0o755))
			return result
		}), result)
		b.equal("listed", listed(), result == nil)
	}
	b.do(b.d.Datasets.Create(b.Context(), b.dataset("v"), 64<<20, func(string) error { return errors.New("filled twice") }))
}

func (b *jailBench) destroyAtOnce() {
	b.jail("ka")
	b.start("ka")
	b.do(b.d.Jails.Destroy(b.Context(), "ka"))
	if err := b.d.Datasets.Destroy(b.Context(), b.dataset("ka")); !errors.Is(err, driver.ErrDying) {
		b.do(err)
	}
}

func (b *jailBench) busyByJail() {
	b.jail("ka")
	b.is(b.d.Datasets.Destroy(b.Context(), b.dataset("ka")), driver.ErrBusy)
	if _, ok := b.datasets()[b.dataset("ka")]; !ok {
		b.Error("a busy dataset is gone")
	}
}

// mount creates a root and a volume and mounts it on /data.
func (b *jailBench) mount() (source, target string) {
	b.Helper()
	b.do(b.d.Datasets.Clone(b.Context(), b.h.Image, b.dataset("ka"), 0))
	b.do(b.d.Datasets.Create(b.Context(), b.dataset("v"), 64<<20, nil))
	b.do(b.d.Mounts.Mount(b.Context(), b.path("v"), b.path("ka"), "/data/deep", false))
	return b.path("v"), b.path("ka") + "/data/deep"
}

func (b *jailBench) busyByMount() {
	_, target := b.mount()
	b.is(b.d.Datasets.Destroy(b.Context(), b.dataset("v")), driver.ErrBusy)
	b.is(b.d.Datasets.Destroy(b.Context(), b.dataset("ka")), driver.ErrBusy)
	b.do(b.d.Mounts.Unmount(b.Context(), target))
	b.do(b.d.Datasets.Destroy(b.Context(), b.dataset("v")))
	b.do(b.d.Datasets.Destroy(b.Context(), b.dataset("ka")))
}

func (b *jailBench) mounted() {
	source, target := b.mount()
	b.equal("mounts", b.mountsOn(target), []string{source})
}

func (b *jailBench) mountedTwice() {
	source, target := b.mount()
	b.do(b.d.Datasets.Create(b.Context(), b.dataset("w"), 64<<20, nil))
	b.do(b.d.Mounts.Mount(b.Context(), b.path("w"), b.path("ka"), "/data/deep/er", false))
	b.do(b.d.Mounts.Mount(b.Context(), source, b.path("ka"), "/data/deep", false))
	b.equal("mounts", b.mountsOn(target), []string{source})
}

func (b *jailBench) mountedOver() {
	source, target := b.mount()
	b.do(b.d.Datasets.Create(b.Context(), b.dataset("w"), 64<<20, nil))
	b.is(b.d.Mounts.Mount(b.Context(), b.path("w"), b.path("ka"), "/data/deep", false), driver.ErrExists)
	b.equal("mounts", b.mountsOn(target), []string{source})
}

func (b *jailBench) mountedInJail() {
	source, target := b.mount()
	b.do(b.d.Jails.Create(b.Context(), driver.Config{Name: "ka", Hostname: "ka", Root: b.path("ka")}))
	b.do(b.d.Mounts.Mount(b.Context(), source, b.path("ka"), "/data/deep", false))
	b.is(b.d.Mounts.Mount(b.Context(), source, b.path("ka"), "/other", false), driver.ErrBusy)
	b.equal("mounts", append(b.mountsOn(target), b.mountsOn(b.path("ka")+"/other")...), []string{source})
}

func (b *jailBench) mountedNothing() {
	b.do(b.d.Datasets.Clone(b.Context(), b.h.Image, b.dataset("ka"), 0))
	b.is(b.d.Mounts.Mount(b.Context(), b.path("v"), b.path("ka"), "/data", false), driver.ErrNotFound)
	b.is(b.d.Mounts.Mount(b.Context(), b.path("ka"), b.path("kb"), "/data", false), driver.ErrNotFound)
	b.equal("mounts", b.mountsOn(b.path("ka")+"/data"), []string(nil))
}

func (b *jailBench) unmounted() {
	_, target := b.mount()
	b.do(b.d.Mounts.Unmount(b.Context(), target))
	b.equal("mounts", b.mountsOn(target), []string(nil))
	b.is(b.d.Mounts.Unmount(b.Context(), target), driver.ErrNotMounted)
	b.is(b.d.Mounts.Unmount(b.Context(), b.path("ka")+"/never"), driver.ErrNotMounted)
}
