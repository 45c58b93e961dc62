package manager_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/core/drift"
)

const dataVolume = pool + "/keel/volumes/data"

// A version of the jail db. Each version writes to its volume when it starts.
type version struct {
	command string
	probe   string
	address string // another one needs a new root
}

var (
	oldVersion     = version{command: "/old", probe: "/exit 0", address: "10.0.60.5/24"}
	goodVersion    = version{command: "/good", probe: "/exit 0", address: "10.0.60.5/24"}
	exitingVersion = version{command: "/exit 1 after 2s", probe: "/exit 0", address: "10.0.60.5/24"}
	unreadyVersion = version{command: "/unready", probe: "/exit 1", address: "10.0.60.5/24"}
)

func (v version) inNewRoot() version {
	v.address = "10.0.60.6/24"

	return v
}

func (v version) jail() *apijail.Jail {
	return spec("db", func(s *apijail.Spec) {
		s.Command = strings.Fields(v.command)
		s.Network.Address = v.address
		s.Ports = []apijail.Port{{ContainerPort: 5432, HostPort: 5432}}
		s.Volumes = []apijail.Volume{{Name: "data", MountPath: "/data"}}
		s.ReadinessProbe = &apijail.Probe{Exec: &apijail.ExecAction{Command: strings.Fields(v.probe)}}
		s.UpdateTrial = &apijail.UpdateTrial{ProgressDeadlineSeconds: 60}
	})
}

// A dataObserver follows who writes to the volume, and who can be reached. It knows nothing of records.
type dataObserver struct {
	machine *memory.Simulator

	mu       sync.Mutex
	running  string // the command that was started last
	exposed  map[string]bool
	starts   map[string]int
	problems []string
}

type observedJails struct {
	driver.Jails

	observer *dataObserver
}

func (j observedJails) Start(ctx context.Context, name string, c driver.Command) error {
	if err := j.Jails.Start(ctx, name, c); err != nil {
		return err
	}

	o := j.observer
	o.mu.Lock()
	defer o.mu.Unlock()

	o.running = c.Argv[0]
	o.starts[o.running]++

	writer := contentOf(o.machine, dataVolume)
	if o.running == oldVersion.command && writer != "" && writer != o.running {
		o.problems = append(o.problems, "the old version has started on the data of "+writer)
	}

	if !o.machine.Isolated(name) {
		o.exposed[o.running] = true
	}

	return setContent(o.machine, dataVolume, o.running)
}

type observedQuarantine struct {
	driver.Quarantine

	observer *dataObserver
}

func (q observedQuarantine) Lift(ctx context.Context, l driver.Link) error {
	q.observer.mu.Lock()
	q.observer.exposed[q.observer.running] = true
	q.observer.mu.Unlock()

	return q.Quarantine.Lift(ctx, l)
}

// A trialHost runs the old version, and has an agent that can be replaced at any moment.
type trialHost struct {
	*live

	observer *dataObserver
}

func runTrial(t *testing.T, test func(*trialHost)) {
	synctest.Test(t, func(t *testing.T) {
		machine := memory.New(t.TempDir(), time.Now)

		h := &trialHost{
			live: &live{fixture: &fixture{T: t, dir: t.TempDir(), machine: machine}},
			observer: &dataObserver{
				machine: machine,
				exposed: map[string]bool{},
				starts:  map[string]int{},
			},
		}

		h.wrap = func(d *driver.Driver) {
			d.Jails = observedJails{d.Jails, h.observer}
			d.Quarantine = observedQuarantine{d.Quarantine, h.observer}
		}

		h.do(machine.AddImage(t.Context(), pool+"/keel/"+image))
		h.startAgent()
		defer func() { h.stop() }()

		test(h)

		h.observer.mu.Lock()
		defer h.observer.mu.Unlock()

		h.equal("problems", h.observer.problems, []string(nil))
	})
}

func (h *trialHost) startAgent() {
	options := h.options()
	options.Now = time.Now
	options.Done = func(drift.Result) {}

	manager, err := manager.NewManager(h.Context(), options)
	h.do(err)

	ctx, cancel := context.WithCancel(h.Context())

	var running sync.WaitGroup
	running.Go(func() { _ = manager.Run(ctx) })

	h.manager = manager
	h.stop = func() {
		cancel()
		running.Wait()
	}
}

func (h *trialHost) update(j *apijail.Jail) error {
	return h.manager.Submit(h.Context(), j, apijail.BoundSecrets{}, true)
}

// deploy applies a version and gives it the time to settle.
func (h *trialHost) deploy(v version) {
	h.Helper()
	h.do(h.update(v.jail()))
	h.elapse(2 * time.Minute)
}

// serves checks that a version is ready and reachable, on data that no other has written to since its start.
func (h *trialHost) serves(v version, failure string) {
	h.Helper()

	status := h.statusOf("db")
	h.equal("command", strings.Join(status.Record.Spec.Spec.Command, " "), v.command)
	h.equal("ready", status.Ready, true)
	h.equal("isolated", h.machine.Isolated("keel-db"), false)
	h.equal("published", h.isPublished(), true)

	if !strings.Contains(status.FailedUpdate, failure) || (failure == "") != (status.FailedUpdate == "") {
		h.Errorf("the failed update is %q, want %q", status.FailedUpdate, failure)
	}

	h.observer.mu.Lock()
	defer h.observer.mu.Unlock()

	h.equal("last writer", contentOf(h.machine, dataVolume), strings.Fields(v.command)[0])
	h.equal("versions that could be reached", h.observer.exposed, map[string]bool{
		oldVersion.command:           true,
		strings.Fields(v.command)[0]: true,
	})
}

func (h *trialHost) isPublished() bool {
	return strings.Contains(strings.Join(h.machine.Contents(), "\n"), "ports [")
}

func (h *trialHost) startsOf(v version) int {
	h.observer.mu.Lock()
	defer h.observer.mu.Unlock()

	return h.observer.starts[strings.Fields(v.command)[0]]
}

type trialCase struct {
	name    string
	next    version
	want    version
	failure string
}

var trialCases = []trialCase{
	{"good", goodVersion, goodVersion, ""},
	{"good in a new root", goodVersion.inNewRoot(), goodVersion, ""},
	{"exits", exitingVersion, oldVersion, "exited with status 1"},
	{"exits in a new root", exitingVersion.inNewRoot(), oldVersion, "exited with status 1"},
	{"never ready", unreadyVersion, oldVersion, "did not become ready within 1m0s: readiness probe failed"},
}

func TestTrial(t *testing.T) {
	for _, tt := range trialCases {
		t.Run(tt.name, func(t *testing.T) {
			runTrial(t, func(h *trialHost) {
				h.deploy(oldVersion)
				root := h.machine.Serial(pool + "/keel/jails/db")

				h.do(h.update(tt.next.jail()))
				h.elapse(time.Second)

				status := h.statusOf("db")
				h.equal("ready and progressing", []bool{status.Ready, status.Progressing}, []bool{false, true})
				h.equal("published during the trial", h.isPublished(), false)

				h.elapse(2 * time.Minute)
				h.serves(tt.want, tt.failure)
				h.equal("starts", h.startsOf(tt.next), 1)
				h.equal("same root", h.machine.Serial(pool+"/keel/jails/db") == root, tt.next.address == oldVersion.address)
			})
		})
	}
}

// The agent ends before or after each of its calls of the driver, and the host may reboot then.
func TestSoakInterruptedTrials(t *testing.T) {
	stride := 11
	if os.Getenv("KEEL_SOAK") != "" {
		stride = 1
	}

	runs := 0

	for _, tt := range trialCases[:4] {
		for point, reached := 0, true; reached; point += stride {
			runs++

			t.Run(fmt.Sprint(tt.name, "/", point), func(t *testing.T) {
				reached = false

				runTrial(t, func(h *trialHost) {
					h.deploy(oldVersion)
					reached = h.interrupt(tt.next, point/4, point&1 == 1)

					rebooted := point&2 == 2
					if rebooted {
						h.do(h.machine.Reboot(h.Context()))
					}

					h.startAgent()
					h.elapse(3 * time.Minute)

					// A reboot may fail a good version too.
					if h.statusOf("db").FailedUpdate != "" && (rebooted || tt.failure != "") {
						h.serves(oldVersion, "the update was")
					} else {
						h.serves(tt.want, tt.failure)
					}
				})
			})
		}
	}

	t.Log(runs, "interruptions")
}

// interrupt begins an update, and stops the agent at one of its changes of the host. It reports whether there
// were that many.
func (h *trialHost) interrupt(next version, change int, afterwards bool) (reached bool) {
	var mu sync.Mutex
	due := make(chan struct{})

	h.machine.InjectFaults(func(op, _ string) memory.Fault {
		mu.Lock()
		defer mu.Unlock()

		onlyReads := strings.HasPrefix(op, "list") || slices.Contains([]string{"exec", "check dataset", "mount dataset", "get free space"}, op)
		if onlyReads {
			return memory.Fault{}
		}

		change--

		if change == -1 {
			close(due)
		}

		// The observer would not see a start whose result is lost.
		if change > -1 || (change == -1 && afterwards) {
			return memory.Fault{}
		}

		return memory.Fault{Delay: time.Hour}
	})

	h.do(h.update(next.jail()))

	select {
	case <-due:
		reached = true
	case <-time.After(time.Minute):
	}

	synctest.Wait()
	h.stop()
	h.machine.InjectFaults(nil)

	return reached
}

func TestTrial_neverRestoresAfterTrafficWasAdmitted(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		h.deploy(oldVersion)
		h.deploy(goodVersion)

		h.do(h.machine.MarkExited(h.Context(), "keel-db", 1))
		h.elapse(2 * time.Minute)

		h.serves(goodVersion, "")
		h.equal("snapshots", len(h.snapshotNames("data")), 1)
	})
}

func TestTrial_isNotTriedWithoutAWayBack(t *testing.T) {
	obstacles := map[string]func(*trialHost){
		"injected": func(h *trialHost) { h.machine.Fail("take snapshot", "", fmt.Errorf("injected")) },
		"space":    func(h *trialHost) { h.do(h.machine.SetSpace(h.Context(), 1<<20)) },
	}

	for text, obstruct := range obstacles {
		for _, next := range []version{goodVersion, goodVersion.inNewRoot()} {
			runTrial(t, func(h *trialHost) {
				h.deploy(oldVersion)
				obstruct(h)
				h.deploy(next)

				h.serves(oldVersion, text)
				h.equal("starts", h.startsOf(next), 0)
				h.equal("snapshots", h.snapshotNames("data"), []string(nil))
			})
		}
	}
}

func TestTrial_aVersionThatCannotBeIsolatedDoesNotStart(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		h.deploy(oldVersion)
		h.machine.Fail("isolate", "keel-db", errFault)
		h.deploy(goodVersion)

		h.serves(oldVersion, "could not start")
		h.equal("starts", h.startsOf(goodVersion), 0)
	})
}

func TestTrial_nothingRunsUntilTheDataIsRestored(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		h.deploy(oldVersion)
		manual := h.snapshot("data").Name

		h.machine.Fail("restore", "", driver.ErrNoSpace)
		h.deploy(exitingVersion)
		h.running("db", false)

		if status := h.statusOf("db"); !strings.Contains(status.LastError, "not enough space") || status.Progressing {
			h.Errorf("got %+v", status)
		}

		_, err := h.manager.Volumes.Snapshots.Delete(h.Context(), "data", h.snapshotNames("data")[1])
		h.is(err, driver.ErrBusy)

		_, err = h.manager.Volumes.Snapshots.Delete(h.Context(), "data", manual)
		h.do(err)

		h.machine.Fail("restore", "", nil)
		h.elapse(10 * time.Minute)
		h.serves(oldVersion, "exited")
	})
}

func TestTrial_keepsAMoveFromTakingTheNewVersion(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		expect := func(want string) {
			t.Helper()

			err := h.manager.CheckDeparture(h.Context(), volume.Move{ID: "1", Volumes: []string{"data"}})
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want %s", err, want)
			}
		}

		h.deploy(oldVersion)
		h.do(h.update(unreadyVersion.jail()))
		h.elapse(30 * time.Second)
		expect("is being updated")

		h.elapse(2 * time.Minute)
		expect("has rolled an update back")

		h.deploy(goodVersion)
		expect("<nil>")
	})
}

func TestTrial_requestsMeanwhile(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		h.deploy(oldVersion)
		manual := h.snapshot("data").Name

		h.do(h.update(unreadyVersion.jail()))
		h.elapse(5 * time.Second)

		h.do(h.update(unreadyVersion.jail()))
		h.is(h.update(goodVersion.jail()), driver.ErrBusy)

		_, err := h.manager.Volumes.Snapshots.Restore(h.Context(), "data", manual, false)
		h.is(err, driver.ErrBusy)

		_, err = h.manager.Stop(h.Context(), "db")
		h.do(err)
		h.elapse(5 * time.Second)
		h.running("db", false)

		_, err = h.manager.Start(h.Context(), "db")
		h.do(err)
		h.elapse(5 * time.Second)
		h.serves(oldVersion, "stopped or restarted")

		h.deploy(oldVersion)
		h.serves(oldVersion, "")
	})
}

func TestTrial_ofAStoppedJailBeginsWithItsStart(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		h.deploy(oldVersion)

		_, err := h.manager.Stop(h.Context(), "db")
		h.do(err)

		h.deploy(unreadyVersion)
		h.deploy(exitingVersion.inNewRoot())
		h.equal("snapshots", h.snapshotNames("data"), []string(nil))

		_, err = h.manager.Start(h.Context(), "db")
		h.do(err)
		h.elapse(time.Minute)
		h.serves(oldVersion, "exited")
	})
}

func TestTrial_anAssignmentIsTriedOnce(t *testing.T) {
	assign := func(v version, generation string) *apijail.Jail {
		j := v.jail()
		j.Metadata.Labels = map[string]string{clusterapi.ClusterLabel: "c", clusterapi.GenerationLabel: generation}

		return j
	}

	runTrial(t, func(h *trialHost) {
		for _, j := range []*apijail.Jail{assign(oldVersion, "1"), assign(exitingVersion, "2"), assign(exitingVersion, "2")} {
			h.do(h.update(j))
			h.elapse(time.Minute)
		}

		h.serves(oldVersion, "exited")
		h.equal("starts", h.startsOf(exitingVersion), 1)
		h.equal("generation", h.statusOf("db").Record.Spec.Metadata.Labels[clusterapi.GenerationLabel], "2")

		h.do(h.update(assign(goodVersion, "3")))
		h.elapse(time.Minute)
		h.serves(goodVersion, "")
	})
}

func TestTrial_refusesWhatItCouldNotRollBack(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		h.deploy(oldVersion)

		h.is(h.update(spec("other", withVolumes("data"))), driver.ErrExists)

		moved := goodVersion.jail()
		moved.Spec.Volumes[0].MountPath = "/elsewhere"
		h.equal("reason", jailapi.ReasonOf(h.update(moved)), jailapi.Invalid)

		for want, edit := range map[string]func(*apijail.Spec){
			"needs a readinessProbe": func(s *apijail.Spec) { s.ReadinessProbe = nil },
			"needs a volume":         func(s *apijail.Spec) { s.Volumes = nil },
			"restartPolicy Always":   func(s *apijail.Spec) { s.RestartPolicy = apijail.Never },
			"must be longer":         func(s *apijail.Spec) { s.ReadinessProbe.InitialDelaySeconds = 60 },
		} {
			j := goodVersion.jail()
			edit(&j.Spec)

			if err := h.update(j); err == nil || !strings.Contains(err.Error(), want) {
				h.Errorf("got %v, want %s", err, want)
			}
		}
	})
}

func TestTrial_keepsThePreviousImage(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		h.do(h.machine.AddImage(h.Context(), pool+"/keel/base/next"))
		h.deploy(oldVersion)

		next := unreadyVersion.jail()
		next.Spec.Image = "base/next"
		h.do(h.update(next))
		h.elapse(5 * time.Second)

		h.equal("users", h.manager.ImageUsers(image), []string{"db"})
	})
}

func TestTrial_emptiesNoVolumeWhoseSnapshotIsUnreadable(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		h.deploy(oldVersion)
		h.machine.Fail("restore", "", driver.ErrNoSpace)
		h.machine.Fail("read snapshot", dataVolume, errFault)
		h.deploy(unreadyVersion)

		h.running("db", false)
		h.equal("content", h.content("data"), []string{unreadyVersion.command})
	})
}

func TestTrial_failsAtAReboot(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		h.deploy(oldVersion)
		h.do(h.update(goodVersion.jail()))
		h.elapse(time.Second)

		h.stop()
		h.do(h.machine.Reboot(h.Context()))
		h.startAgent()
		h.elapse(time.Minute)
		h.serves(oldVersion, "interrupted")
	})
}

func (h *trialHost) deleteDB() (isGone bool) {
	h.do(h.manager.SubmitDelete(h.Context(), "db"))
	h.elapse(time.Minute)

	_, exists := h.manager.StatusOf("db")

	return !exists
}

func TestTrial_isRolledBackBeforeADeletion(t *testing.T) {
	for failure, waits := range map[error]bool{nil: false, driver.ErrBusy: true, driver.ErrNotFound: false} {
		runTrial(t, func(h *trialHost) {
			h.deploy(oldVersion)
			h.do(h.update(unreadyVersion.inNewRoot().jail()))
			h.elapse(20 * time.Second)

			h.machine.Fail("restore", "", failure)
			h.equal("gone", h.deleteDB(), !waits)

			if waits {
				h.machine.Fail("restore", "", nil)
				h.stop()
				h.startAgent()
				h.equal("gone", h.deleteDB(), true)
			}

			h.equal("restored", contentOf(h.machine, dataVolume) == oldVersion.command, waits || failure == nil)
		})
	}
}

func TestTrial_protectsTheDataOfADeletedJail(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		h.deploy(oldVersion)
		h.deleteDB()
		h.deploy(oldVersion)
		h.equal("snapshots for the same version", len(h.snapshotNames("data")), 0)

		attempts := []func(){
			func() { h.deleteDB(); h.deploy(unreadyVersion) },
			func() { h.deleteDB(); h.deploy(unreadyVersion) },
			func() { h.deploy(unreadyVersion) },
			func() { _, _ = h.manager.Start(h.Context(), "db"); h.elapse(2 * time.Minute) },
			func() { h.deploy(unreadyVersion.inNewRoot()) },
		}

		for i, attempt := range attempts {
			attempt()
			h.running("db", false)
			h.equal("data", contentOf(h.machine, dataVolume), oldVersion.command)
			h.equal("reported", strings.Contains(h.statusOf("db").FailedUpdate, "rolled back"), true)

			h.observer.mu.Lock()
			h.equal("starts", h.observer.starts[unreadyVersion.command], i+1)
			h.observer.mu.Unlock()
		}

		h.deploy(goodVersion)
		h.serves(goodVersion, "")
	})
}

func TestTrial_isNotSkippedForWhatIsUnknown(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		h.deploy(oldVersion)
		h.deleteDB()

		h.machine.Fail("list datasets", "", driver.ErrBusy)
		h.is(h.update(goodVersion.jail()), driver.ErrBusy)
		h.machine.Fail("list datasets", "", nil)

		h.do(os.WriteFile(h.dir+"/data.version.json", []byte("{"), 0o600))
		h.says(h.update(goodVersion.jail()), "data.version.json")
	})
}

func TestTrial_anUnreadableImageIsNotInvalid(t *testing.T) {
	runTrial(t, func(h *trialHost) {
		h.deploy(oldVersion)
		next := trialCases[0].next.inNewRoot().jail()

		h.machine.Fail("mount dataset", "", driver.ErrBusy)

		if err := h.update(next); !errors.Is(err, driver.ErrBusy) {
			h.Errorf("got %v, want the error of the mount", err)
		}
	})
}
