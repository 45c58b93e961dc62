package memory

import (
	"context"
	"time"

	"github.com/tlspu/keel/core/wait"
)

// A Fault is a delay or an error that a test injects into one operation of a [Simulator].
type Fault struct {
	Delay time.Duration // before the operation
	Err   error
	Lost  bool // the operation is done, and only its result is lost
}

// operationTimeout is the time limit for an operation, like that for a command of a real host.
const operationTimeout = 30 * time.Second

// InjectFaults sets the function that decides on faults. It is called before every operation.
// An operation is named by the first words of its errors, such as "start". "list jails", "list
// limits", "list datasets", "list mounts" and "list network" have no object. Nil disables
// faults.
func (sim *Simulator) InjectFaults(f func(op, object string) Fault) {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	sim.faults = f
}

// Fail makes an operation fail until it is called with a nil error. See InjectFaults for its
// name.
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

// wait waits for the delay. The error is that of a command that took too long or was
// cancelled.
func (f Fault) wait(ctx context.Context) error {
	if f.Delay == 0 {
		return nil
	}

	limit, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()

	return wait.Sleep(limit, f.Delay)
}
