package logfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"syscall"
	"time"
	"unsafe"
)

const (
	// setChildSubreaper is an option of prctl(2). This package cannot import x/sys; see init.
	setChildSubreaper = 36

	// drainTimeout limits the wait for the end of the output. A jail may have passed its pipe to another.
	drainTimeout = 10 * time.Second
)

// monitor runs a command that may leave a process behind, and returns the exit status of that. It does what conmon
// does for Podman.
func monitor(log io.Writer, pidFile string, argv []string) (status int, err error) {
	if _, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, setChildSubreaper, 1, 0); errno != 0 {
		return 0, os.NewSyscallError("prctl", errno)
	}

	pid, output, err := start(argv)
	if err != nil {
		return 0, err
	}

	outliveTheAgent()

	copied := make(chan struct{})

	go func() {
		defer close(copied)

		_, _ = io.Copy(log, output) // a pipe has no errors, and neither has the log
	}()

	status, err = await(pid, pid)
	if err == nil && status == 0 {
		status, err = awaitOrphan(pidFile)
	}

	select {
	case <-copied:
	case <-time.After(drainTimeout):
	}

	return status, err
}

// start gives a command pipes that any user may open again as /dev/stdout. Its input is an empty one, because runc
// would give the host's /dev/null to the root of a user namespace.
func start(argv []string) (pid int, output *os.File, err error) {
	var in, out [2]int

	if err := errors.Join(syscall.Pipe2(in[:], syscall.O_CLOEXEC), syscall.Pipe2(out[:], syscall.O_CLOEXEC)); err != nil {
		return 0, nil, err
	}

	if err := errors.Join(syscall.Fchmod(in[0], 0o666), syscall.Fchmod(out[1], 0o666)); err != nil {
		return 0, nil, err
	}

	attr := &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{uintptr(in[0]), uintptr(out[1]), uintptr(out[1])}}

	// env searches the PATH.
	pid, err = syscall.ForkExec("/usr/bin/env", append([]string{"env", "-u", "GOMAXPROCS"}, argv...), attr)

	for _, fd := range []int{in[0], in[1], out[1]} {
		_ = syscall.Close(fd) // nothing was written
	}

	return pid, os.NewFile(uintptr(out[0]), "output"), err
}

// outliveTheAgent keeps this process from signals that are meant for all processes, or for all that are named keel.
// Without it, the command would die of SIGPIPE. Children would inherit this.
func outliveTheAgent() {
	const maskSize = 8

	ignore := [4]uintptr{1} // a struct sigaction with SIG_IGN

	for _, signal := range []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM} {
		_, _, _ = syscall.RawSyscall6(syscall.SYS_RT_SIGACTION, uintptr(signal), uintptr(unsafe.Pointer(&ignore)), 0, maskSize, 0, 0)
	}

	_ = os.WriteFile("/proc/self/comm", []byte(MonitorArgument), 0) //nolint:forbidigo // it is no file
}

// awaitOrphan returns 0 if the command has waited for that process itself.
func awaitOrphan(pidFile string) (int, error) {
	const anyChild = -1

	text, err := os.ReadFile(pidFile)
	if err != nil {
		return 0, err
	}

	pid, err := strconv.Atoi(string(text))
	if err != nil {
		return 0, fmt.Errorf("%s: %w", pidFile, err)
	}

	status, err := await(pid, anyChild)
	if errors.Is(err, syscall.ECHILD) {
		return 0, nil
	}

	return status, err
}

// await reaps children, as the first argument of wait4(2) selects them, until pid has exited. It returns the status
// that a shell would.
func await(pid, children int) (int, error) {
	for {
		var status syscall.WaitStatus

		switch reaped, err := syscall.Wait4(children, &status, 0, nil); {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return 0, os.NewSyscallError("wait4", err)
		case reaped != pid:
		case status.Signaled():
			return 128 + int(status.Signal()), nil
		default:
			return status.ExitStatus(), nil
		}
	}
}
