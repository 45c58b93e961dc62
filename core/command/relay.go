package command

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// relayScript copies its input to its output until the reader closes the output. After that, it discards its input.
const relayScript = "cat; exec cat >/dev/null"

// A relay is a helper process that receives the output of a command, and of the daemons that the command starts. If
// they wrote to a pipe that Keel reads, a daemon would die of SIGPIPE at its first write after Run returns. The relay
// keeps reading, and exits when the last daemon has closed its output.
type relay struct {
	input  *os.File // the pipe that the command writes to
	output *os.File
	copied chan struct{}
}

// startRelay starts a relay, and copies its output to w until close is called.
func startRelay(w io.Writer) (*relay, error) {
	stdin, input, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer stdin.Close() //nolint:errcheck // the relay process has its own copy

	output, stdout, err := os.Pipe()
	if err != nil {
		_ = input.Close()
		return nil, err
	}
	defer stdout.Close() //nolint:errcheck // the relay process has its own copy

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

		// The error is not wrapped, so that callers do not mistake a missing shell for a missing command.
		return nil, fmt.Errorf("start the process that relays the command's output: %s", err.Error())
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
