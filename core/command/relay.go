package command

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// relayScript copies its input as long as somebody reads that, and then discards it.
const relayScript = "cat; exec cat >/dev/null"

// A relay is a process that takes the output of a command and of the daemons that it starts. With
// a pipe to this process, a daemon would die of SIGPIPE at its first write after Run. The relay
// exits with the last of them.
type relay struct {
	input  *os.File // for the command
	output *os.File
	copied chan struct{}
}

// startRelay starts a relay that writes to w until it is closed.
func startRelay(w io.Writer) (*relay, error) {
	stdin, input, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer stdin.Close() //nolint:errcheck // the process has its own

	output, stdout, err := os.Pipe()
	if err != nil {
		_ = input.Close()
		return nil, err
	}
	defer stdout.Close() //nolint:errcheck // likewise

	process := &exec.Cmd{
		Path:        "/bin/sh",
		Args:        []string{"sh", "-c", relayScript},
		Env:         environment(nil),
		Dir:         "/",
		Stdin:       stdin,
		Stdout:      stdout,
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}

	if err := process.Start(); err != nil {
		_ = input.Close()
		_ = output.Close()

		// Not wrapped: a missing shell is not a missing command.
		return nil, fmt.Errorf("start a process for its output: %s", err.Error())
	}

	r := &relay{input: input, output: output, copied: make(chan struct{})}

	go func() {
		_, _ = io.Copy(w, output) // ends at the deadline that close sets
		_ = output.Close()
		close(r.copied)

		_ = process.Wait()
	}()

	return r, nil
}

// close waits for the rest of the output, at most for outputDelay.
func (r *relay) close() {
	_ = r.input.Close()
	_ = r.output.SetReadDeadline(time.Now().Add(outputDelay)) //nolint:forbidigo // a deadline of the kernel
	<-r.copied
}
