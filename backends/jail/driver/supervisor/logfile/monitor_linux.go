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
func monitor(log *Writer, pidFile string, argv []string) (status int, err error) {
	var out [2]int
	if err := syscall.Pipe2(out[:], syscall.O_CLOEXEC); err != nil {
		return 0, os.NewSyscallError("pipe2", err)
	}

	// This comes first, because a subreaper would adopt the standby, and then always have a child to wait for.
	dismiss, err := startStandby(log.path, out[0])
	if err != nil {
		return 0, fmt.Errorf("start the standby of the log: %w", err)
	}
	defer dismiss()

	if _, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, setChildSubreaper, 1, 0); errno != 0 {
		return 0, os.NewSyscallError("prctl", errno)
	}

	pid, err := start(argv, out[1])
	if err != nil {
		return 0, err
	}

	outliveTheAgent()

	output := os.NewFile(uintptr(out[0]), "output")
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

// standby holds the output as descriptor 3, and goes on with the log if its input ends without a line.
const standby = `trap '' HUP INT QUIT TERM
exec 4<&0 >/dev/null 2>&1
(
	read -r _ <&4 && exit
	until "$@" <&3; do
		[ $? -gt 128 ] || exec cat <&3
	done
) &`

// startStandby leaves a shell that takes over the output if this process is killed, as by kill -9 $(pidof keel).
// Without a reader, the command would die of SIGPIPE or lose all further output.
func startStandby(logPath string, output int) (dismiss func(), err error) {
	var lifeline [2]int
	if err := syscall.Pipe2(lifeline[:], syscall.O_CLOEXEC); err != nil {
		return nil, err
	}

	argv := []string{"sh", "-c", standby, "jail-standby", os.Args[0], Argument, logPath}
	attr := &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{uintptr(lifeline[0]), 1, 2, uintptr(output)}}

	pid, err := syscall.ForkExec("/bin/sh", argv, attr)
	if err != nil {
		return nil, err
	}

	status, err := await(pid, pid)
	if status != 0 {
		return nil, fmt.Errorf("exit status %d", status)
	}

	// Both ends stay open here, so the write cannot fail.
	return func() { _, _ = syscall.Write(lifeline[1], []byte("\n")) }, err
}

// start gives a command pipes that any user may open again as /dev/stdout. Its input is an empty one, because runc
// would give the host's /dev/null to the root of a user namespace.
func start(argv []string, out int) (pid int, err error) {
	var in [2]int
	if err := syscall.Pipe2(in[:], syscall.O_CLOEXEC); err != nil {
		return 0, err
	}

	if err := errors.Join(syscall.Fchmod(in[0], 0o666), syscall.Fchmod(out, 0o666)); err != nil {
		return 0, err
	}

	attr := &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{uintptr(in[0]), uintptr(out), uintptr(out)}}

	// env searches the PATH.
	pid, err = syscall.ForkExec("/usr/bin/env", append([]string{"env", "-u", "GOMAXPROCS"}, argv...), attr)

	for _, fd := range []int{in[0], in[1], out} {
		_ = syscall.Close(fd) // nothing was written
	}

	return pid, err
}

// outliveTheAgent keeps this process from signals that are meant for all processes, or for all that are named keel.
// Without it, the exit status would be lost. Children would inherit this.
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
