package logfile

import (
	"fmt"
	"io"
	"os"
	"syscall"
	"time"
)

// As its first argument, each of these makes every program that contains this package write the log that the next
// argument names, and do nothing else.
const (
	// Argument copies the standard input.
	Argument = "jail-log-writer"

	// MonitorArgument also takes a PID file and a command, and copies the output of that. It exits with the status of
	// the command if that fails, and otherwise with that of the process whose ID the command has written to the file.
	MonitorArgument = "jail-monitor"
)

// exitUnknown is the status if that of a command is not known. Docker has it for its own failures too.
const exitUnknown = 125

// A host has one such process for each jail. This package imports only a few of the standard library, so it is
// initialized before Keel's other libraries, which would cost each of them time and memory.
func init() { //nolint:gochecknoinits // main is too late
	copies := len(os.Args) == 3 && os.Args[1] == Argument
	monitors := len(os.Args) > 4 && os.Args[1] == MonitorArgument

	if copies || monitors {
		syscall.Exit(run(os.Args[2], os.Args[3:])) // os.Exit would pause for a second under the race detector
	}
}

func run(path string, args []string) int {
	log := NewWriter(path, time.Now) //nolint:forbidigo // the real clock is injected here
	defer log.Close()

	log.endLastLine()

	if len(args) == 0 {
		_, _ = io.Copy(log, os.Stdin) // until the command and its children have exited
		return 0
	}

	status, err := monitor(log, args[0], args[1:])
	if err != nil {
		_, _ = fmt.Fprintf(log, "keel: %v\n", err)
		return exitUnknown
	}

	return status
}
