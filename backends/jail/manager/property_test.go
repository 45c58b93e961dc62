package manager_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/cases"
)

// A chaos is a host with random faults, and an agent that is killed and restarted. Its seed
// determines the events, except for the order of workers that run at the same time.
type chaos struct {
	*testing.T
	dir     string
	machine *memory.Simulator

	mu     sync.Mutex // guards what the test shares with the agent's goroutine
	random *rand.Rand
	log    []string
	calm   bool // no more faults

	// The agent.
	manager *manager.Manager
	files   *host.Tree
	stop    context.CancelFunc
	ended   chan struct{}
	life    int // operations until it is killed
	dead    bool

	// declared has, for each name, the jails that the agent may have a record of: one, or more
	// after a lost response. nil: none.
	declared map[string][]*apijail.Jail
}

var errFault, errKilled = errors.New("fault"), errors.New("the agent was killed")

var seeds = flag.Uint64("seeds", cases.Count(uint64(25)), "how many sequences FuzzManager tries")

// After any sequence of applies, deletes, crashes, reboots, faults and killed agents, the host
// converges to exactly the declared state once the faults stop.
func FuzzManager(f *testing.F) {
	for seed := range *seeds {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		dir, err := os.MkdirTemp(shm(), "keel-test-")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = os.RemoveAll(dir) }()
		synctest.Test(t, func(t *testing.T) {
			c := &chaos{T: t, random: rand.New(rand.NewPCG(seed, 0)), dir: dir, machine: memory.New(t.TempDir(), time.Now), declared: map[string][]*apijail.Jail{}}
			defer func() {
				if t.Failed() {
					t.Logf("what happened:\n%s", strings.Join(c.log, "\n"))
				}
			}()
			c.run()
		})
	})
}

// shm returns a directory in memory, if there is one: records are synced.
func shm() string {
	if info, err := os.Stat("/dev/shm"); err == nil && info.IsDir() {
		return "/dev/shm"
	}
	return ""
}

// n returns a random number below max.
func (c *chaos) n(max int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.random.IntN(max)
}

func (c *chaos) say(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.note(format, args...)
}

func (c *chaos) note(format string, args ...any) {
	c.log = append(c.log, time.Now().UTC().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
}

func (c *chaos) run() {
	if err := c.machine.AddImage(c.Context(), pool+"/keel/"+image); err != nil {
		c.Fatal(err)
	}
	c.machine.InjectFaults(c.fault)
	c.start()
	for range 25 {
		synctest.Wait() // the agent reacts to each event before the next
		if c.dead {
			c.restart()
		}
		c.happen()
	}
	synctest.Wait()
	c.mu.Lock()
	c.calm = true
	c.mu.Unlock()
	c.say("faults stop")
	if c.dead || c.n(2) == 0 {
		c.restart()
	}
	var left string
	for range 60 { // longer than the longest backoff
		<-time.After(20 * time.Second)
		synctest.Wait()
		if left = c.left(); left == "" {
			break
		}
	}
	if left != "" {
		c.Error(left)
	}
	c.stop()
	<-c.ended
	_ = c.files.Close()
}

// fault decides whether one host operation fails.
func (c *chaos) fault(op, object string) memory.Fault {
	c.mu.Lock()
	defer c.mu.Unlock()
	var f memory.Fault
	switch c.life--; {
	case c.dead:
		return memory.Fault{Err: errKilled}
	case c.calm:
		return f
	case c.life == 0:
		c.note("the agent is killed at %s %s", op, object)
		c.dead = true
		c.stop() // no worker begins another step, and a step that has begun gets no further than the host
		return memory.Fault{Err: errKilled, Lost: c.random.IntN(2) == 0}
	}
	switch c.random.IntN(30) {
	case 0:
		f.Err = errFault
	case 1:
		f.Err, f.Lost = errFault, true
	case 2:
		f.Delay = time.Duration(c.random.IntN(40)) * time.Second
	default:
		return f
	}
	c.note("%s %s: %+v", op, object, f)
	return f
}

func (c *chaos) start() {
	files, err := host.OpenTree(c.dir)
	if err != nil {
		c.Fatal(err)
	}
	c.dead, c.life, c.files = false, c.n(300), files
	c.manager, err = manager.NewManager(c.Context(), manager.Options{
		Driver: c.machine.Driver(), Store: manager.NewStore(files), Pool: pool, Now: time.Now,
		Done: func(r drift.Result) {
			if r.Err != nil {
				c.say("%s: %v", r.Target, r.Err)
			}
		},
	})
	if err != nil {
		c.Fatal(err)
	}
	ctx, stop := context.WithCancel(c.Context())
	ended := make(chan struct{})
	c.stop, c.ended = stop, ended
	go func(k *manager.Manager) {
		_ = k.Run(ctx)
		close(ended)
	}(c.manager)
}

func (c *chaos) restart() {
	c.mu.Lock()
	c.dead = true
	c.mu.Unlock()
	c.stop()
	<-c.ended
	_ = c.files.Close()
	c.say("the agent starts")
	c.start()
}

// happen triggers one random event.
func (c *chaos) happen() {
	name := string(rune('a' + c.n(3)))
	switch c.n(10) {
	case 0, 1, 2:
		j := spec(name, c.edit(name))
		res, err := c.manager.Apply(c.Context(), j, false)
		c.say("apply %s: %v, %v", name, err, res.Err)
		c.declare(name, j, err)
	case 3, 4:
		res, err := c.manager.Delete(c.Context(), name)
		c.say("delete %s: %v, %v", name, err, res.Err)
		if !errors.Is(err, driver.ErrNotFound) {
			c.declare(name, nil, err)
		}
	case 5, 6:
		status := c.n(2)
		c.say("the command of %s ends with %d", name, status)
		c.undisturbed(func() error { return c.machine.MarkExited(c.Context(), driver.JailName(name), status) })
	case 7:
		if c.n(3) == 0 {
			c.say("the host reboots")
			c.undisturbed(func() error { return c.machine.Reboot(c.Context()) })
		}
	default:
		<-time.After(time.Duration(c.n(90_000)) * time.Millisecond)
	}
}

// undisturbed runs an action of the test without injected faults.
func (c *chaos) undisturbed(f func() error) {
	c.machine.InjectFaults(nil)
	if err := f(); err != nil && !errors.Is(err, driver.ErrNotFound) {
		c.Error(err)
	}
	c.machine.InjectFaults(c.fault)
}

// edit returns a change that a jail allows at any time.
func (c *chaos) edit(name string) func(*apijail.Spec) {
	return func(s *apijail.Spec) {
		s.Network.Address = fmt.Sprintf("10.0.60.%d/24", 10+name[0]-'a')
		s.Network.Bridge = []string{"keel0", "keel1"}[c.n(2)]
		s.Resources.CPU = []apijail.CPU{"1", "2"}[c.n(2)]
		s.Command = []string{[]string{"/bin/one", "/bin/two"}[c.n(2)]}
		s.RestartPolicy = []apijail.RestartPolicy{apijail.Always, apijail.Always, apijail.OnFailure, apijail.Never}[c.n(4)]
	}
}

// declare records the request and its result. After a lost response both states are possible.
func (c *chaos) declare(name string, j *apijail.Jail, err error) {
	switch {
	case err == nil:
		c.declared[name] = []*apijail.Jail{j}
	case errors.Is(err, driver.ErrBusy): // refused
	default:
		if c.declared[name] == nil {
			c.declared[name] = []*apijail.Jail{nil}
		}
		c.declared[name] = append(c.declared[name], j)
	}
}

// left returns how the host differs from the declared state.
func (c *chaos) left() string {
	records := map[string]*apijail.Jail{}
	var want, stopped []string
	for _, s := range c.manager.Status() {
		j := s.Record.Spec
		if s.LastError != "" || s.Record.Deleting || s.Phase != jailapi.Running && s.Phase != jailapi.Stopped {
			return fmt.Sprintf("%s is %s: %s", s.Name, s.Phase, s.LastError)
		}
		if s.Phase == jailapi.Stopped && j.Spec.RestartPolicy == apijail.Always {
			return s.Name + " is not running"
		}
		records[s.Name] = j
		if s.Phase == jailapi.Stopped {
			stopped = append(stopped, s.Name) // unchanged
		} else {
			want = append(want, c.contents(s)...)
		}
	}
	for name, may := range c.declared {
		if !slices.ContainsFunc(may, func(j *apijail.Jail) bool { return reflect.DeepEqual(j, records[name]) }) {
			return fmt.Sprintf("the record of %s is not what was declared: %+v", name, records[name])
		}
	}
	var have []string
	for _, line := range c.machine.Contents() {
		of := func(name string) bool {
			return strings.Contains(line+" ", "keel-"+name+" ") || strings.Contains(line+" ", "/jails/"+name+" ") || strings.Contains(line, "/jails/"+name+"/")
		}
		if !strings.HasPrefix(line, "bridge ") && !strings.HasPrefix(line, "dataset tank/keel/volumes/") &&
			!strings.HasPrefix(line, "dataset tank/keel/base/") && !slices.ContainsFunc(stopped, of) {
			have = append(have, line)
		}
	}
	slices.Sort(want)
	return cmp.Diff(want, have)
}

// contents lists what the host must have for a jail.
func (c *chaos) contents(s jailapi.JailStatus) []string {
	spec, volume := &s.Record.Spec.Spec, "tank/keel/volumes/"+s.Name+"-data"
	if c.machine.Serial(volume) == 0 {
		c.Errorf("%s has no volume", s.Name)
	}
	percent, err := spec.Resources.CPU.Percent()
	if err != nil {
		c.Error(err)
	}
	bridge := spec.Network.Bridge
	for _, line := range c.machine.Contents() { // another bridge waits for the next start
		if _, other, ok := strings.Cut(line, " of keel-"+s.Name+" on "); ok {
			bridge, _, _ = strings.Cut(other, " ")
		}
	}
	return []string{
		fmt.Sprintf("jail keel-%s alive=true", s.Name),
		fmt.Sprintf("limits keel-%s cpu=%d memory=536870912", s.Name, percent),
		fmt.Sprintf("dataset tank/keel/jails/%s quota=17179869184", s.Name),
		fmt.Sprintf("mount /%s on /tank/keel/jails/%s/var/db", volume, s.Name),
		fmt.Sprintf("link %s of keel-%s on %s address=%s", manager.LinkName(s.Name), s.Name, bridge, spec.Network.Address),
	}
}
