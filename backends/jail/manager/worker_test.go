package manager_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	jailimage "github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/drift"
)

// slow is how long a slow operation takes: just below the timeout of a command.
const slow = 29 * time.Second

// live is a fixture whose Manager runs, on the clock of a synctest bubble.
type live struct {
	*fixture

	stop     func() // returns after Run
	requests sync.WaitGroup
}

// runLiveAfter prepares the host and the records with an agent whose passes the test makes, and
// then runs the test with a new one.
func runLiveAfter(t *testing.T, prepare func(*fixture), test func(*live)) {
	synctest.Test(t, func(t *testing.T) {
		b := &live{fixture: &fixture{T: t, dir: t.TempDir(), machine: memory.New(t.TempDir(), time.Now)}}
		for _, dataset := range []string{image, "base/unused", "volumes/old"} {
			b.do(b.machine.AddImage(t.Context(), pool+"/keel/"+dataset))
		}

		b.now = time.Now()
		b.start()
		prepare(b.fixture)

		options := b.options()
		options.Now = time.Now
		options.Done = func(drift.Result) {}
		options.Subnet = netip.MustParsePrefix("10.77.0.0/24")

		var err error
		options.Images, err = jailimage.Open(jailimage.Options{Now: time.Now, Driver: options.Driver, Parent: pool + "/keel", Dir: t.TempDir()})
		b.do(err)
		defer func() { b.do(options.Images.Close()) }()

		b.manager, err = manager.NewManager(t.Context(), options)
		b.do(err)

		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = b.manager.Run(ctx) })
		b.stop = func() {
			cancel()
			running.Wait()
		}

		defer b.requests.Wait()
		defer b.stop()
		test(b)
	})
}

func runLive(t *testing.T, test func(*live)) { runLiveAfter(t, func(*fixture) {}, test) }

// assigned lets the agent choose the address.
func assigned(s *apijail.Spec) { s.Network = apijail.Network{} }

func (b *live) apply(name string) {
	b.Helper()
	res, err := b.manager.Apply(b.Context(), spec(name, assigned), false)
	b.do(errors.Join(err, res.Err))
}

// elapse lets time pass, and waits until the agent is idle or blocked.
func (b *live) elapse(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// begin starts a request, and returns when it is blocked or done.
func (b *live) begin(request func()) {
	b.requests.Go(request)
	synctest.Wait()
}

// delay makes one operation slow for every object that contains the text.
func (b *live) delay(operation, object string) {
	b.machine.InjectFaults(func(op, name string) memory.Fault {
		if op == operation && strings.Contains(name, object) {
			return memory.Fault{Delay: slow}
		}
		return memory.Fault{}
	})
}

func (b *live) statusOf(name string) jailapi.JailStatus {
	b.Helper()
	for _, s := range b.manager.Status() {
		if s.Name == name {
			return s
		}
	}
	b.Fatalf("%s has no status", name)
	return jailapi.JailStatus{}
}

func TestWorkers_aSlowOperationDelaysNoOtherJail(t *testing.T) {
	tests := []struct {
		operation, object string
		request           func(*live)
	}{
		{"destroy dataset", "volumes/old", func(b *live) { _ = b.manager.Volumes.Catalog.Delete(b.Context(), "old") }},
		{"destroy dataset", "base/unused", func(b *live) { _ = b.manager.DeleteImage(b.Context(), "base/unused") }},
		{"destroy dataset", "jails/db", func(b *live) { _, _ = b.manager.Delete(b.Context(), "db") }},
		{"check dataset", "jails/db", func(b *live) { _, _ = b.manager.Delete(b.Context(), "db") }},
		{"start", "keel-db", func(b *live) { _, _ = b.manager.Restart(b.Context(), "db") }},
		{"stop", "keel-db", func(b *live) { _, _ = b.manager.Stop(b.Context(), "db") }},
		{"create dataset", "volumes/big", func(b *live) { _, _ = b.manager.Apply(b.Context(), spec("big", assigned), false) }},
	}
	for _, tt := range tests {
		t.Run(tt.operation+" "+tt.object, func(t *testing.T) {
			runLive(t, func(b *live) {
				b.apply("web")
				b.apply("db")
				b.elapse(time.Minute)

				b.delay(tt.operation, tt.object)
				returned := make(chan struct{})
				b.begin(func() {
					defer close(returned)
					tt.request(b)
				})

				b.do(b.machine.MarkExited(b.Context(), "keel-web", 1))
				b.elapse(6 * time.Second)
				b.equal("starts of the jail that exited", b.machine.Starts("keel-web"), 2)

				select {
				case <-returned:
					b.Fatal("the operation was not slow")
				default:
				}

				began := time.Now()
				b.apply("new")
				b.equal("time to apply another jail", time.Since(began), time.Duration(0))
			})
		})
	}
}

func TestSubmit_doesNotWaitForASlowRun(t *testing.T) {
	runLive(t, func(b *live) {
		b.apply("old")
		b.machine.InjectFaults(func(op, _ string) memory.Fault {
			if op == "start" || op == "stop" {
				return memory.Fault{Delay: slow}
			}
			return memory.Fault{}
		})

		began := time.Now()
		b.do(b.manager.SubmitDelete(b.Context(), "old"))
		b.do(b.manager.Submit(b.Context(), spec("web", assigned), apijail.BoundSecrets{}, false))
		b.equal("time for both", time.Since(began), 2*time.Second)

		b.elapse(time.Minute)
		b.running("web", true)
		b.equal("records", b.records(), []string{"web.jail.json"})
	})
}

func TestStatus_anOldObservationIsNotReady(t *testing.T) {
	runLive(t, func(b *live) {
		b.apply("web")
		b.elapse(time.Minute)
		b.equal("ready", b.statusOf("web").Ready, true)

		b.delay("list jails", "")
		b.elapse(27 * time.Second)
		if s := b.statusOf("web"); s.Ready || !strings.Contains(s.Message, "not been observed") {
			b.Errorf("while the host does not respond: %+v", s)
		}

		b.machine.InjectFaults(nil)
		b.elapse(15 * time.Second)
		b.equal("ready again", b.statusOf("web").Ready, true)
	})
}

// A jail that is not ready gets no traffic, so one slow query would take down all services of a host.
func TestStatus_aRunningJailStaysReadyWhileTheRestOfTheHostIsSlow(t *testing.T) {
	for _, operation := range []string{"list datasets", "list mounts", "attach"} {
		t.Run(operation, func(t *testing.T) {
			runLive(t, func(b *live) {
				b.apply("web")
				b.apply("db")
				b.elapse(time.Minute)

				b.delay(operation, "")
				b.begin(func() { _, _ = b.manager.Apply(b.Context(), spec("new", assigned), false) })
				b.elapse(time.Second)
				b.do(b.machine.MarkExited(b.Context(), "keel-db", 1))

				for second := range 90 {
					b.elapse(time.Second)

					if s := b.statusOf("web"); !s.Ready {
						b.Fatalf("after %d seconds: %s", second, s.Message)
					}
					if second == 25 {
						b.equal("the jail that exited is ready", b.statusOf("db").Ready, false)
					}
				}
			})
		})
	}
}

// A control plane takes a ready status with the new spec for the success of the update.
func TestStatus_theOldProbeSaysNothingAboutTheNewOne(t *testing.T) {
	probing := func(port int) *apijail.Jail {
		return spec("web", func(s *apijail.Spec) {
			s.ReadinessProbe = &apijail.Probe{TCPSocket: &apijail.TCPSocketAction{Port: port}}
			s.Resources.PIDs = int64(port) // so that the run has a step
		})
	}

	runLive(t, func(b *live) {
		b.do(b.manager.Submit(b.Context(), probing(80), apijail.BoundSecrets{}, false))
		b.elapse(time.Minute)
		b.equal("ready", b.statusOf("web").Ready, true)

		b.delay("set limits", "keel-web")
		b.do(b.manager.Submit(b.Context(), probing(81), apijail.BoundSecrets{}, false))
		b.equal("before the new probe has run", b.statusOf("web").Message, "waiting for the readiness probe")

		b.elapse(time.Minute)
		b.equal("ready afterwards", b.statusOf("web").Ready, true)
	})
}

func TestStatus_aJailIsNotReadyDuringItsSlowRestart(t *testing.T) {
	runLive(t, func(b *live) {
		b.apply("web")
		b.elapse(time.Minute)

		b.delay("start", "keel-web")
		b.do(b.machine.MarkExited(b.Context(), "keel-web", 1))
		b.elapse(6 * time.Second)

		s := b.statusOf("web")
		b.equal("running and ready", []bool{s.Running, s.Ready}, []bool{false, false})
	})
}

func TestWorkers_nothingStartsToUseWhatIsBeingDeleted(t *testing.T) {
	runLive(t, func(b *live) {
		withVolume := spec("a", func(s *apijail.Spec) { s.Volumes[0].Name = "old" })
		withImage := spec("b", func(s *apijail.Spec) {
			assigned(s)
			s.Image = "base/unused"
		})

		b.delay("destroy dataset", "")
		b.begin(func() { b.equal("delete volume", b.manager.Volumes.Catalog.Delete(b.Context(), "old"), nil) })
		b.begin(func() { b.equal("delete image", b.manager.DeleteImage(b.Context(), "base/unused"), nil) })

		for _, j := range []*apijail.Jail{withVolume, withImage} {
			_, err := b.manager.Apply(b.Context(), j, false)
			if !errors.Is(err, driver.ErrBusy) || !strings.Contains(fmt.Sprint(err), "is being deleted") {
				b.Errorf("apply %s: %v", j.Metadata.Name, err)
			}
		}

		b.elapse(time.Minute)
		res, err := b.manager.Apply(b.Context(), withVolume, false)
		b.do(errors.Join(err, res.Err))
	})
}

func TestAdmission_concurrentRequestsShareNoAddressOrPort(t *testing.T) {
	const jails = 20

	runLive(t, func(b *live) {
		// All requests wait for one listing, and then go on together.
		b.machine.InjectFaults(func(string, string) memory.Fault { return memory.Fault{Delay: time.Millisecond} })
		for i := range 2 * jails {
			b.requests.Go(func() {
				_, _ = b.manager.Apply(b.Context(), spec(fmt.Sprint("j", i), func(s *apijail.Spec) {
					assigned(s)
					s.Ports = []apijail.Port{{ContainerPort: 80, HostPort: 8000 + i/2}}
				}), false)
			})
		}
		b.requests.Wait()

		addresses := map[string]bool{}
		for _, s := range b.manager.Status() {
			addresses[s.Address] = true
			b.running(s.Name, true)
		}
		b.equal("jails and addresses", []int{len(b.manager.Status()), len(addresses)}, []int{jails, jails})
	})
}

func TestWorkers_passAtRestListsTheHostOnce(t *testing.T) {
	runLive(t, func(b *live) {
		for i := range 20 {
			b.apply(fmt.Sprint("j", i))
		}
		b.elapse(time.Minute + time.Second)

		operations := map[string]int{} // the machine calls the function under its lock
		b.machine.InjectFaults(func(op, _ string) memory.Fault {
			operations[op]++
			return memory.Fault{Delay: time.Millisecond}
		})
		b.elapse(50 * time.Second)
		b.machine.InjectFaults(nil)

		// Once a minute, it also looks for unused images.
		want := map[string]int{"list jails": 10, "list limits": 10, "list datasets": 11, "list mounts": 10, "list network": 10}
		b.equal("operations in ten passes", operations, want)
	})
}

// Many jails start a few at a time, as after a reboot, but slow ones do not keep the rest waiting.
func TestWorkers_startsAreSpreadOut(t *testing.T) {
	const jails = 24

	runLive(t, func(b *live) {
		var starting atomic.Int32
		b.machine.InjectFaults(func(op, _ string) memory.Fault {
			if op != "start" {
				return memory.Fault{}
			}
			starting.Add(1)
			return memory.Fault{Delay: slow}
		})

		for i := range jails {
			b.begin(func() { _, _ = b.manager.Apply(b.Context(), spec(fmt.Sprint("j", i), assigned), false) })
		}
		b.equal("starts at once", int(starting.Load()), 8)

		b.elapse(3 * time.Second)
		b.equal("starts after three seconds", int(starting.Load()), jails)
	})
}

// uninterruptible takes its time to start a command, even after ctx is done.
type uninterruptible struct{ driver.Jails }

func (u uninterruptible) Start(ctx context.Context, name string, c driver.Command) error {
	<-time.After(slow)
	return u.Jails.Start(context.WithoutCancel(ctx), name, c)
}

// The agent unlocks its state directory after Run, so nothing may still be changing then.
func TestManager_runWaitsForItsWorkers(t *testing.T) {
	wrap := func(d *driver.Driver) { d.Jails = uninterruptible{d.Jails} }

	runLiveAfter(t, func(b *fixture) { b.wrap = wrap }, func(b *live) {
		b.begin(func() { _, _ = b.manager.Apply(b.Context(), spec("web", nil), false) })
		b.stop()
		b.equal("starts", b.machine.Starts("keel-web"), 1)

		_, err := b.manager.Stop(b.Context(), "web")
		b.equal("refused afterwards", errors.Is(err, task.ErrStopped), true)
	})
}

func TestManager_shutdownDoesNotWaitForASlowJail(t *testing.T) {
	runLive(t, func(b *live) {
		b.apply("web")
		b.delay("start", "keel-db")
		b.begin(func() { _, _ = b.manager.Apply(b.Context(), spec("db", assigned), false) })

		b.do(b.manager.Shutdown(b.Context()))
		b.elapse(time.Second)
		b.running("web", false)
		b.equal("db is still to be stopped", b.statusOf("db").Progressing, true)

		b.elapse(slow)
		b.running("db", false)
		b.equal("db is stopped", b.statusOf("db").Progressing, false)
	})
}

// exclusive notices when two calls overlap.
type exclusive struct {
	t     *testing.T
	what  string
	takes time.Duration
	busy  sync.Mutex
}

func (e *exclusive) enter() {
	if !e.busy.TryLock() {
		e.t.Errorf("two calls of %s overlap", e.what)
		return
	}
	<-time.After(e.takes)
	e.busy.Unlock()
}

type exclusiveNetwork struct {
	driver.Network
	*exclusive
}

func (o exclusiveNetwork) List(ctx context.Context) (driver.Net, error) {
	o.enter()
	return o.Network.List(ctx)
}

func (o exclusiveNetwork) Attach(ctx context.Context, l driver.Link) error {
	o.enter()
	return o.Network.Attach(ctx, l)
}

func (o exclusiveNetwork) Prune(ctx context.Context) error {
	o.enter()
	return o.Network.Prune(ctx)
}

// Prune would remove the gateway of a link that is being attached, and List would report a
// firewall that is being replaced as modified.
func TestWorkers_areSerializedOnTheNetwork(t *testing.T) {
	wrap := func(d *driver.Driver) {
		d.Network = exclusiveNetwork{d.Network, &exclusive{t: t, what: "the network", takes: time.Millisecond}}
	}

	runLiveAfter(t, func(b *fixture) { b.wrap = wrap }, func(b *live) {
		for i := range 6 {
			b.requests.Go(func() {
				name := fmt.Sprint("j", i)
				_, _ = b.manager.Apply(b.Context(), spec(name, assigned), false)
				_, _ = b.manager.Delete(b.Context(), name)
			})
		}
		b.requests.Wait()
		b.equal("records", b.records(), []string(nil))
	})
}

type exclusiveDatasets struct {
	driver.Datasets
	*exclusive
}

func (d exclusiveDatasets) Create(ctx context.Context, name string, quota int64, fill func(string) error) error {
	d.enter()
	return d.Datasets.Create(ctx, name, quota, fill)
}

type exclusiveMounts struct {
	driver.Mounts
	*exclusive
}

func (m exclusiveMounts) Mount(ctx context.Context, source, root, path string, readOnly bool) error {
	m.enter()
	return m.Mounts.Mount(ctx, source, root, path, readOnly)
}

func TestWorkers_areSerializedOnASharedVolume(t *testing.T) {
	wrap := func(d *driver.Driver) {
		d.Datasets = exclusiveDatasets{d.Datasets, &exclusive{t: t, what: "Create", takes: time.Millisecond}}
		d.Mounts = exclusiveMounts{d.Mounts, &exclusive{t: t, what: "Mount", takes: time.Second}}
	}

	runLiveAfter(t, func(b *fixture) { b.wrap = wrap }, func(b *live) {
		for _, name := range []string{"a", "b"} {
			b.begin(func() {
				res, err := b.manager.Apply(b.Context(), spec(name, func(s *apijail.Spec) {
					assigned(s)
					s.Volumes[0].Name = "shared"
				}), false)
				b.equal("error", errors.Join(err, res.Err), nil)
			})
		}
		b.requests.Wait()
	})
}
