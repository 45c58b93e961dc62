package machine

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
)

// Process is a process started by Start, here or on a host.
type Process struct {
	PID int // in the PID namespace of the test

	cmd    *exec.Cmd
	cgroup string // of a pod on a host
	exited chan struct{}
	err    error // set before exited is closed
}

// Wait blocks until the process exits and returns the result of exec.Cmd.Wait. It may be
// called repeatedly.
func (p *Process) Wait() error {
	<-p.exited
	return p.err
}

// Exited returns a channel that is closed when the process has exited.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// Signal sends a signal. It returns an error if the process has exited.
func (p *Process) Signal(sig os.Signal) error { return p.cmd.Process.Signal(sig) }

// Kill kills the process and waits for it to exit.
func (p *Process) Kill() {
	_ = p.cmd.Process.Kill()
	<-p.exited
}

// KillAll kills everything in the cgroup of a pod on a host, as a container runtime does, and
// waits for the process to exit.
func (p *Process) KillAll() error {
	err := os.WriteFile(filepath.Join(p.cgroup, "cgroup.kill"), []byte("1"), 0)
	if err == nil {
		<-p.exited
	}

	return err
}

// Start starts cmd on this machine. It is killed when the test process exits.
func Start(cmd *exec.Cmd) (*Process, error) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}

	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	return start(cmd, func() error { return nil })
}

// start starts cmd in the namespaces that enter moves a thread to. The thread lives as long as
// cmd, because the kernel sends Pdeathsig when the starting thread exits, not the program.
func start(cmd *exec.Cmd, enter func() error) (*Process, error) {
	p := &Process{cmd: cmd, exited: make(chan struct{})}
	started := make(chan error)

	go inThread(func() {
		defer close(p.exited)

		if err := enter(); err != nil {
			started <- err
			return
		}

		if err := cmd.Start(); err != nil {
			started <- err
			return
		}

		p.PID = cmd.Process.Pid
		started <- nil

		p.err = cmd.Wait()
	})

	return p, <-started
}

// inThread runs f in a new thread that exits afterwards, because nothing else can run in a
// thread with other namespaces. It does not use the main thread, which cannot exit and whose
// mounts /proc/self shows.
func inThread(f func()) {
	runtime.LockOSThread()

	if syscall.Gettid() != syscall.Getpid() {
		f()
		return
	}

	// While this goroutine blocks the main thread, the new one gets another.
	done := make(chan struct{})
	go func() {
		runtime.LockOSThread()
		f()
		close(done)
	}()

	<-done
	runtime.UnlockOSThread()
}
