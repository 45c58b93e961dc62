package memory

import (
	"context"
	"time"

	"github.com/tlspu/keel/core/wait"
)

// A Fault is a delay or an error that a test injects into one operation of a [Simulator].
type Fault struct {
	Delay time.Duration // how long to wait before the operation
	Err   error
	Lost  bool // perform the operation but return Err, as if its result had been lost
}

// operationTimeout limits how long an operation may be delayed, like the timeout of a command on a real host.
const operationTimeout = 30 * time.Second

// InjectFaults sets a function that is called before every operation, and returns the Fault to inject. A nil function
// disables this.
//
// op and object are the words with which the operation's errors begin, such as "start" and "keel-web". object is empty
// for some operations, including "list jails", "list limits", "list datasets", "list mounts" and "list network".
func (sim *Simulator) InjectFaults(f func(op, object string) Fault) {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	sim.faults = f
}

// Fail makes an operation on one object fail with err, until Fail is called again with a nil error. See
// [Simulator.InjectFaults] for the meaning of op and object.
func (sim *Simulator) Fail(op, object string, err error) {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	sim.failed[[2]string{op, object}] = err
}

func (sim *Simulator) fault(op, object string) Fault {
	sim.mu.Lock()
	defer sim.mu.Unlock()

	if err := sim.failed[[2]string{op, object}]; err != nil || sim.faults == nil {
		return Fault{Err: err}
	}

	return sim.faults(op, object)
}

// wait sleeps for the fault's delay. Like a real command, it fails if ctx is cancelled or operationTimeout passes
// first.
func (f Fault) wait(ctx context.Context) error {
	if f.Delay == 0 {
		return nil
	}

	limit, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()

	return wait.Sleep(limit, f.Delay)
}
