package manager_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/backends/jail/manager/dnsconfig"
	"github.com/tlspu/keel/core/drift"
)

// settle makes enough passes for any change to complete.
func (b *fixture) settle() {
	for range 4 {
		b.pass(time.Second)
	}
}

func (b *fixture) first() jailapi.JailStatus { return b.manager.Status()[0] }

func (b *fixture) rejects(j *apijail.Jail, kind jailapi.Reason, text string) {
	b.Helper()
	if err := b.manager.Record(b.Context(), j); jailapi.ReasonOf(err) != kind || !strings.Contains(fmt.Sprint(err), text) {
		b.Errorf("got %v, want %v with %q", err, kind, text)
	}
}

func TestApply_overlapWithTheHost(t *testing.T) {
	for _, address := range []string{"10.0.60.10/24", "10.0.60.200/32", "10.9.9.9/8"} {
		b := newFixture(t)
		b.do(b.manager.Record(t.Context(), spec("web", nil)))
		b.do(b.machine.AddInterface(t.Context(), "em0", netip.MustParsePrefix(address)))
		b.pass(0)
		b.fails("web", "interface em0") // it appeared after the apply
		b.rejects(spec("db", func(s *apijail.Spec) { s.Network.Address = "10.0.60.6/24" }), jailapi.Conflict, "interface em0")
		b.equal("host", b.contents(), []string(nil))
	}
}

func TestDelete_removesGatewayPortsAndOtherMounts(t *testing.T) {
	b := newFixture(t)
	ports := func(s *apijail.Spec) { s.Ports = []apijail.Port{{ContainerPort: 80, HostPort: 8080}} }
	b.up("web", ports)
	b.rejects(spec("db", func(s *apijail.Spec) { ports(s); s.Network.Address = "" }), jailapi.Conflict, "already publishes")
	b.do(b.machine.Driver().Jails.Destroy(t.Context(), "keel-web"))
	b.do(b.machine.Driver().Mounts.Mount(t.Context(), b.dir, "/tank/keel/jails/web", "/var/db/other", false))
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.settle()
	b.equal("host", b.contents(), []string{"dataset tank/keel/volumes/web-data quota=8589934592"})
	b.equal("no gateway", b.has("bridge keel0 []"), true)
}

func TestDelete_checksBeforeItStops(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.machine.Fail("check dataset", "tank/keel/jails/web", driver.ErrBusy)
	other := spec("web", func(s *apijail.Spec) { s.Volumes = nil })
	for _, err := range []error{b.manager.RecordDelete(t.Context(), "web"), b.manager.RecordRecreate(t.Context(), other)} {
		b.equal("refused", errors.Is(err, driver.ErrBusy), true)
	}
	b.machine.Fail("check dataset", "tank/keel/jails/web", context.DeadlineExceeded)
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.settle()
	b.running("web", true)
}

func TestDelete_dyingJailDoesNotBlockItsName(t *testing.T) {
	b := newFixture(t)
	b.do(b.machine.SetDyingTime(t.Context(), time.Minute))
	b.up("web", nil)
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.pass(0)
	b.start()
	b.up("web", nil)
	b.manager.Collect(t.Context())
	b.equal("records", b.records(), []string{"web.jail.json", "web.retired.json"})
	b.pass(time.Minute)
	b.manager.Collect(t.Context())
	b.equal("records", b.records(), []string{"web.jail.json"})
	b.equal("old root", b.machine.Serial("tank/keel/jails/web"), 0)
	b.running("web", true)
}

func TestApply_assignsAddresses(t *testing.T) {
	b := newFixture(t)
	auto := func(s *apijail.Spec) { s.Network = apijail.Network{} }
	b.up("a", func(s *apijail.Spec) { s.Network.Address = "10.77.0.3/29" })
	for _, name := range []string{"b", "c", "d", "e"} {
		b.up(name, auto)
		b.start()
	}
	b.up("b", func(s *apijail.Spec) { auto(s); s.Resources.CPU = "2" })
	var got []string
	for _, s := range b.manager.Status() {
		got = append(got, s.Address)
	}
	b.equal("addresses", got, []string{"10.77.0.3", "10.77.0.2", "10.77.0.4", "10.77.0.5", "10.77.0.6"})
	b.rejects(spec("f", auto), jailapi.NoCapacity, "no free address")
}

func TestApply_volumeAccounting(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	db := spec("db", func(s *apijail.Spec) {
		s.Network.Address = ""
		s.Volumes = []apijail.Volume{{Name: "web-data", MountPath: "/a", Size: "8G"}, {Name: "b", MountPath: "/b", Size: "1G"}, {Name: "c", MountPath: "/c", Size: "2G"}}
	})
	b.do(b.machine.SetSpace(t.Context(), 3<<30-1))
	b.rejects(db, jailapi.NoCapacity, "need 3.0G")
	b.do(b.machine.SetSpace(t.Context(), 3<<30))
	b.do(b.manager.Record(t.Context(), db))
}

func TestApply_hostPath(t *testing.T) {
	b := newFixture(t)
	b.do(errors.Join(os.MkdirAll(b.dir+"/allowed/a", 0o755), os.Mkdir(b.dir+"/allowed2", 0o755), os.Symlink("/etc", b.dir+"/allowed/link")))
	mount := func(path string) func(*apijail.Spec) {
		return func(s *apijail.Spec) {
			s.Volumes = []apijail.Volume{{Name: "h", MountPath: "/h", HostPath: b.dir + path}}
		}
	}
	b.rejects(spec("web", mount("/allowed2")), jailapi.Invalid, "not allowed")
	b.rejects(spec("web", mount("/allowed/link")), jailapi.Invalid, "symlink")
	b.rejects(spec("web", mount("/allowed/none")), jailapi.Invalid, "existing directory")
	b.up("web", mount("/allowed/a"))
	b.do(errors.Join(b.machine.Reboot(t.Context()), os.Remove(b.dir+"/allowed/a"), os.Symlink("/etc", b.dir+"/allowed/a")))
	b.pass(time.Minute)
	b.fails("web", "symlink")
}

func TestApply_restartsOnlyWhenNeeded(t *testing.T) {
	for name, tt := range map[string]struct {
		edit    func(*apijail.Spec)
		restart bool
	}{
		"command":       {func(s *apijail.Spec) { s.Command = []string{"/new"} }, true},
		"env":           {func(s *apijail.Spec) { s.Env = []apijail.EnvVar{{Name: "A"}} }, true},
		"file":          {func(s *apijail.Spec) { s.Files = []apijail.File{{Path: "/f"}} }, true},
		"bridge":        {func(s *apijail.Spec) { s.Network.Bridge = "keel1" }, true},
		"empty list":    {func(s *apijail.Spec) { s.Env = []apijail.EnvVar{} }, false},
		"ports":         {func(s *apijail.Spec) { s.Ports = []apijail.Port{{ContainerPort: 1, HostPort: 1}} }, false},
		"larger volume": {func(s *apijail.Spec) { s.Volumes[0].Size = "9G" }, false},
		"root size":     {func(s *apijail.Spec) { s.Resources.EphemeralStorage = "1G" }, false},
	} {
		t.Run(name, func(t *testing.T) {
			b := newFixture(t)
			b.up("web", nil)
			b.equal("ready at once", b.first().Ready, false)
			b.pass(5 * time.Second)
			before, root := b.first(), b.machine.Serial("tank/keel/jails/web")
			b.do(b.manager.Record(t.Context(), spec("web", tt.edit)))
			b.equal("ready after the change", b.first().Ready, !tt.restart)
			b.start() // the restart survives the agent
			b.settle()
			b.pass(5 * time.Second)
			b.ok("web")
			b.equal("restarted, ready, root", []any{b.first().PID != before.PID, b.first().Ready, b.machine.Serial("tank/keel/jails/web")}, []any{tt.restart, true, root})
		})
	}
}

func TestApply_recreate(t *testing.T) {
	b := newFixture(t)
	b.do(b.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) { s.Image = "base/typo" })))
	b.settle()
	b.do(b.manager.Record(t.Context(), spec("web", nil))) // nothing was created yet
	b.settle()
	b.running("web", true)
	pid, volume := b.first().PID, b.machine.Serial("tank/keel/volumes/web-data")

	next := spec("web", func(s *apijail.Spec) { s.Image = "base/15.1-RELEASE" })
	b.equal("immutable", errors.As(b.manager.Record(t.Context(), next), new(*apijail.ImmutableError)), true)
	b.do(b.manager.RecordRecreate(t.Context(), next))
	b.settle()
	b.fails("web", "there is no image")
	b.equal("process while the image is missing", b.first().PID, pid)

	b.do(b.machine.AddImage(t.Context(), "tank/keel/base/15.1-RELEASE"))
	b.settle()
	b.ok("web")
	b.running("web", true)
	b.equal("image and volume", []any{b.first().Record.Spec.Spec.Image, b.machine.Serial("tank/keel/volumes/web-data")}, []any{next.Spec.Image, volume})
}

func TestApply_patchedBaseImage(t *testing.T) {
	var changed bool
	var unknown error

	b := newFixture(t)
	b.wrap = func(d *driver.Driver) {
		d.ImageChanged = func(context.Context, string) (bool, error) { return changed, unknown }
	}

	b.start()
	b.up("web", nil)

	root := b.machine.Serial("tank/keel/jails/web")
	expectSameRoot := func(want bool) {
		t.Helper()
		b.settle()
		b.equal("same root", b.machine.Serial("tank/keel/jails/web") == root, want)
	}

	b.do(b.manager.RecordRecreate(t.Context(), spec("web", nil)))
	expectSameRoot(true)

	unknown = os.ErrPermission
	b.is(b.manager.RecordRecreate(t.Context(), spec("web", nil)), unknown)

	unknown = nil
	changed = true

	_, differ, _ := b.compared(spec("web", nil))
	b.equal("differences", len(differ), 1)

	b.do(b.manager.Record(t.Context(), spec("web", nil)))
	expectSameRoot(true)

	b.do(b.manager.RecordRecreate(t.Context(), spec("web", nil)))
	expectSameRoot(false)
}

// The root may only be away, as during a restore. A replacement would destroy it when it is back.
func TestApply_aMissingRootIsNoConsentToRecreate(t *testing.T) {
	for _, phase := range []manager.Phase{manager.Started, manager.Stopped} {
		b := newFixture(t)
		b.up("web", func(s *apijail.Spec) { s.Volumes = nil })
		b.do(b.manager.RecordPhase(t.Context(), "web", phase))
		b.do(b.machine.Reboot(t.Context()))
		b.do(b.machine.Driver().Datasets.Destroy(t.Context(), "tank/keel/jails/web"))

		err := b.manager.Record(t.Context(), spec("web", nil))
		b.equal("refused in "+string(phase), errors.As(err, new(*apijail.ImmutableError)), true)
	}
}

func TestApply_recreateForgetsAVolumeThatItDrops(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.manager.RecordPhase(t.Context(), "web", manager.Stopped))
	b.do(b.manager.RecordRecreate(t.Context(), spec("web", func(s *apijail.Spec) { s.Volumes = nil })))
	b.settle()

	// The operator may now remove it, and declare a new one with its name.
	b.do(b.machine.Driver().Datasets.Destroy(t.Context(), "tank/keel/volumes/web-data"))
	b.do(os.Remove(b.dir + "/web-data.volume.json"))
	b.do(b.manager.RecordRecreate(t.Context(), spec("web", nil)))
	b.settle()
	b.do(b.manager.RecordPhase(t.Context(), "web", manager.Restarting))
	b.settle()
	b.ok("web")
	b.running("web", true)
}

// The agent is replaced after every step of a restart and of a recreation.
func TestApply_interruptedAtEveryStep(t *testing.T) {
	for _, edit := range []func(*apijail.Spec){
		func(s *apijail.Spec) { s.Args = []string{"new"} },
		func(s *apijail.Spec) { s.Network.Address = "10.0.61.5/24" },
	} {
		for steps := range 20 {
			b := newFixture(t)
			b.up("web", nil)
			pid, volume := b.first().PID, b.machine.Serial("tank/keel/volumes/web-data")
			b.do(b.manager.RecordRecreate(t.Context(), spec("web", edit)))
			ctx, cancel := context.WithCancel(t.Context())
			b.runOptions.Hook = func(_ context.Context, _ int, _ drift.Step, o *drift.Outcome) error {
				if o != nil {
					if steps--; steps < 0 {
						cancel()
					}
				}
				return nil
			}
			b.start()
			for range 3 {
				b.manager.Pass(ctx)
			}
			cancel()
			b.start()
			b.settle()
			b.ok("web")
			b.running("web", true)
			b.equal("spec, restarted, volume", []any{b.first().Record.Spec, b.first().PID != pid, b.machine.Serial("tank/keel/volumes/web-data")}, []any{spec("web", edit), true, volume})
		}
	}
}

func TestReboot_stoppedAndFinishedJailsStayDown(t *testing.T) {
	b := newFixture(t)
	b.up("job", func(s *apijail.Spec) { s.RestartPolicy, s.Network.Address = apijail.OnFailure, "" })
	b.up("web", nil)
	b.do(b.machine.MarkExited(t.Context(), "keel-job", 0))
	b.do(b.manager.RecordPhase(t.Context(), "web", manager.Stopped))
	b.settle()
	b.running("web", false)
	b.do(b.machine.Reboot(t.Context()))
	b.start()
	b.settle()
	for _, s := range b.manager.Status() {
		b.ok(s.Name)
		b.running(s.Name, false)
		b.equal("phase", s.Phase, jailapi.Stopped)
	}
}

// Values survive the record unchanged, and sensitive ones appear nowhere else.
func TestApply_sensitiveValues(t *testing.T) {
	for _, secret := range []string{"hunter2", "\n\thunter2 \r\n", " hunter2\n\u2028\u0085", "\thunter2\n", "\n hunter2"} {
		b := newFixture(t)
		with := func(value string, sensitive bool) func(*apijail.Spec) {
			return func(s *apijail.Spec) {
				s.Env = []apijail.EnvVar{{Name: "A", Value: value, Sensitive: sensitive}}
				s.Files = []apijail.File{{Path: "/f", Content: value, Sensitive: sensitive}}
			}
		}
		b.up("web", with(secret, true))
		b.start()
		for value, changed := range map[string]bool{secret: false, "other": true} {
			c, err := b.manager.Compare(t.Context(), spec("web", with(value, !changed)), false)
			b.do(err)
			b.equal("conflict and change", []any{c.Conflict, len(c.Steps) > 0}, []any{"", changed})
			if text, _ := json.Marshal([]any{c, b.manager.Status()}); regexp.MustCompile("hunter2|sha256").Match(text) {
				t.Errorf("the secret or its digest is in %s", text)
			}
		}
	}
}

func TestResolvConf_skipsUnreachableServers(t *testing.T) {
	b := newFixture(t)
	b.write("stub", "nameserver 127.0.0.53\nnameserver ::1\n")
	b.write("upstream", "search example.org\nnameserver 192.0.2.53\n")
	got, err := dnsconfig.ResolvConf(nil, []string{b.dir + "/none", b.dir + "/stub", b.dir + "/upstream"})
	b.do(err)
	b.equal("content", got, "nameserver 192.0.2.53\nsearch example.org\n")
}

func TestStatus_omitsTheOutputOfSensitiveJails(t *testing.T) {
	for _, sensitive := range []bool{false, true} {
		b := newFixture(t)
		b.output = "wrong password hunter2"
		b.up("web", func(s *apijail.Spec) { s.Env = []apijail.EnvVar{{Name: "A", Value: "hunter2", Sensitive: sensitive}} })
		b.do(b.machine.MarkExited(t.Context(), "keel-web", 1))
		b.settle()
		text, err := json.Marshal(b.first())
		b.do(err)
		b.equal("output in the status", strings.Contains(string(text), b.output), !sensitive)
	}
}

func TestPermissions_areCheckedAtEachStart(t *testing.T) {
	privileged := func(s *apijail.Spec) { s.SecurityContext.Capabilities.Add = []string{"NET_ADMIN"} }

	b := newFixture(t)
	b.says(b.manager.Record(t.Context(), spec("web", privileged)), "--allow-capability")
	b.says(b.manager.CheckArrival(spec("web", privileged)), "--allow-capability")

	b.allowed = func(p *permission.Policy) { p.Capabilities = []string{"NET_ADMIN"} }
	b.start()
	b.up("web", privileged)

	b.allowed = nil
	b.do(b.machine.Reboot(t.Context()))
	b.start()
	b.pass(time.Minute)
	b.fails("web", "--allow-capability")
}
