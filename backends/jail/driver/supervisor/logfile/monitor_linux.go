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
	// setChildSubreaper is PR_SET_CHILD_SUBREAPER of prctl(2). It is defined here because this package must not import
	// x/sys; see init.
	setChildSubreaper = 36

	// drainTimeout limits the wait for the remaining output after the command has exited. The pipe may never be closed,
	// because a jail may have passed it to another jail.
	drainTimeout = 10 * time.Second
)

// monitor runs a container runtime and copies its output to the log. The runtime may exit and leave the container's
// process running. In that case, monitor waits for the process whose ID is in pidFile, and returns the exit status of
// that process. Podman uses conmon for the same purpose.
func monitor(log *Writer, pidFile string, argv []string) (status int, err error) {
	var out [2]int
	if err := syscall.Pipe2(out[:], syscall.O_CLOEXEC); err != nil {
		return 0, os.NewSyscallError("pipe2", err)
	}

	// Start the standby before becoming a subreaper. Otherwise this process would adopt the standby, and would always
	// have a child left to wait for.
	dismiss, err := startStandby(log.file.path, out[0])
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

		_, _ = io.Copy(log, output) // neither reading a pipe nor writing the log can fail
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

// standby is a shell script that takes over a jail's output if the process that writes the log
// dies. The script keeps the output pipe open as descriptor 3, and reads its standard input. A line
// there means that all is well, and the script exits. EOF means that the process has died, and the
// script runs its arguments as the new log writer.
const standby = `trap '' HUP INT QUIT TERM
exec 4<&0 >/dev/null 2>&1
(
	read -r _ <&4 && exit
	until "$@" <&3; do
		[ $? -gt 128 ] || exec cat <&3
	done
) &`

// startStandby starts a background shell that takes over the output if this process is killed, for example by kill -9
// $(pidof keel). Without a reader, the command would die of SIGPIPE or lose all further output. Calling dismiss makes
// the shell exit.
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

	// This process keeps both ends of the pipe open, so the write cannot fail.
	return func() { _, _ = syscall.Write(lifeline[1], []byte("\n")) }, err
}

// start starts a command with the given pipe as its standard output and error. It makes the pipes accessible to all
// users, so that a process in the jail can reopen them, for example as /dev/stdout. Standard input is an empty pipe
// instead of /dev/null, because runc would make the root of a user namespace the owner of the host's /dev/null.
func start(argv []string, out int) (pid int, err error) {
	var in [2]int
	if err := syscall.Pipe2(in[:], syscall.O_CLOEXEC); err != nil {
		return 0, err
	}

	if err := errors.Join(syscall.Fchmod(in[0], 0o666), syscall.Fchmod(out, 0o666)); err != nil {
		return 0, err
	}

	attr := &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{uintptr(in[0]), uintptr(out), uintptr(out)}}

	// Run the command through env, because ForkExec does not search the PATH.
	pid, err = syscall.ForkExec("/usr/bin/env", append([]string{"env", "-u", "GOMAXPROCS"}, argv...), attr)

	for _, fd := range []int{in[0], in[1], out} {
		_ = syscall.Close(fd) // nothing was written
	}

	return pid, err
}

// outliveTheAgent protects this process from signals that are sent to all processes, or to all processes named keel. It
// ignores the usual termination signals, and changes the name of the process. If this process died, the exit status
// would be lost. Call it only after starting the children, which would inherit the ignored signals.
func outliveTheAgent() {
	const maskSize = 8

	ignore := [4]uintptr{1} // a struct sigaction with SIG_IGN

	for _, signal := range []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM} {
		_, _, _ = syscall.RawSyscall6(syscall.SYS_RT_SIGACTION, uintptr(signal), uintptr(unsafe.Pointer(&ignore)), 0, maskSize, 0, 0)
	}

	_ = os.WriteFile("/proc/self/comm", []byte(MonitorArgument), 0) //nolint:forbidigo // this is not a regular file
}

// awaitOrphan waits for the container process that runc has left running, whose ID is in pidFile,
// and returns its exit status. It returns 0 if runc has already reaped that process.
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

// await reaps child processes until the given process has exited, and returns its exit status as a shell would report
// it. The children argument selects which processes to reap, like the first argument of wait4(2).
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
