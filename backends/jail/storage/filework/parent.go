// Package filework walks the volumes and roots of jails, and unpacks images, on behalf of the agent. Each call, such as
// [Export] or [Unpack], runs the code of volumefs, rootfs or imagefs in a child process in a [confined.Sandbox]. A tree
// that is too large or too deep then fails only that call, instead of crashing the agent. The child is stopped when the
// context is done, and exits when the agent dies.
//
// The drivers and the packages volume, image and restic call this package.
package filework

import (
	"bytes"
	"cmp"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"

	"github.com/tlspu/keel/backends/jail/storage/confined"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/command"
)

// A child describes a child process before it is started: its sandbox, its streams and its memory limit.
type child struct {
	confined.Sandbox

	in     io.Reader // may be nil
	out    io.Writer // may be nil
	memory uint64    // in bytes; 0 means confined.MaxMemory
}

// run executes a job in a new process, and waits for the process to exit. Afterwards, nothing is written to the child's
// output any more, but a read from the child's input may still be blocked.
func (c *child) run(ctx context.Context, work job) error {
	program, err := confined.Self()
	if err != nil {
		return err
	}

	registerJobs()

	c.Privileged = true
	c.memory = cmp.Or(c.memory, confined.MaxMemory())

	var head bytes.Buffer
	if err := gob.NewEncoder(&head).Encode(request{Job: work, Parent: os.Getpid(), Memory: c.memory}); err != nil {
		return err
	}

	var messages bytes.Buffer

	in := &input{from: c.in}
	out := &output{to: cmp.Or(c.out, io.Discard)}
	stderr := &output{to: &messages}

	cmd := command.Cmd{Argv: []string{program, argument}, Env: []string{"GOTRACEBACK=none"}}
	status, err := c.Attach(ctx, cmd, command.Streams{In: io.MultiReader(&head, in), Out: out, Err: stderr})

	if err := errors.Join(err, out.close(), stderr.close()); err != nil || status == 0 {
		return err
	}

	if readErr := in.err.Load(); readErr != nil {
		return fmt.Errorf("%w: %w", c.explain(status, messages.Bytes()), *readErr)
	}

	return c.explain(status, messages.Bytes())
}

func (c *child) explain(status int, messages []byte) error {
	if f := new(failure); status == exitFailed && json.Unmarshal(messages, f) == nil {
		return f
	}

	// The Go runtime has several messages for running out of memory, and no special exit status.
	if bytes.Contains(messages, []byte("memory")) {
		return volumefs.ErrOverLimit.Withf("processing the volume's files needs more than %d MiB of memory: "+
			"spread the files over more volumes",
			c.memory>>20)
	}

	return fmt.Errorf("the helper process that handles the files exited with status %d, perhaps for lack of memory: %.200q",
		status, messages)
}

// ask runs a job in a child process, and decodes the value that the job sends back through the reply function.
func ask[T any](ctx context.Context, c *child, work job) (result T, err error) {
	var out bytes.Buffer
	c.out = &out

	if err := c.run(ctx, work); err != nil {
		return result, err
	}

	err = gob.NewDecoder(&out).Decode(&result)

	return result, err
}

func reply(out io.Writer, result any, err error) error {
	if err != nil {
		return err
	}

	return gob.NewEncoder(out).Encode(result)
}

// An input wraps the reader that feeds a child process, and remembers its error. The child cannot
// report that error, because a failed read looks like a normal EOF to it.
type input struct {
	from io.Reader
	err  atomic.Pointer[error]
}

func (i *input) Read(p []byte) (int, error) {
	if i.from == nil {
		return 0, io.EOF
	}

	n, err := i.from.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		i.err.Store(&err)
	}

	return n, err
}

// An output wraps the writer that receives a child process's output, and remembers its first error.
// The child only writes to a pipe, so it may exit successfully even though that writer has failed.
type output struct {
	mu  sync.Mutex
	to  io.Writer
	err error
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	n, err := o.to.Write(p)
	o.err = cmp.Or(o.err, err)

	return n, err
}

// close waits for a write in progress, and discards later ones.
func (o *output) close() error {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.to = io.Discard

	return o.err
}

// signal notifies the process at the other end of a pipe by writing one byte. Closing the pipe
// would not work as a signal, because that also happens when the sender dies.
func signal(to io.Writer) error {
	_, err := to.Write([]byte{1})

	return err
}

func awaitSignal(from io.Reader) error {
	_, err := io.ReadFull(from, make([]byte, 1))

	return err
}

// signalWhen returns a reader that delivers one byte when the channel is closed, as a signal to a child process. The
// reader returns EOF once ctx is done.
func signalWhen(ctx context.Context, closed <-chan struct{}) io.Reader {
	from, to := io.Pipe()
	context.AfterFunc(ctx, func() { _ = to.Close() })

	go func() {
		select {
		case <-closed:
			_ = signal(to) // the child may have ended
		case <-ctx.Done():
		}
	}()

	return from
}

// onSignal is a writer that calls the function once for each byte that is written. A child process sends such bytes as
// signals.
type onSignal func()

func (s onSignal) Write(p []byte) (int, error) {
	for range p {
		s()
	}

	return len(p), nil
}
