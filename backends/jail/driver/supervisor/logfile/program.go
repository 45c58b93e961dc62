package logfile

import (
	"fmt"
	"io"
	"os"
	"syscall"
	"time"
)

// These arguments turn any program that imports this package into a log writer; see init. One of them must be the first
// argument, and the path of the log the second. The program's main function then never runs.
const (
	// Argument makes the program copy its standard input to the log.
	Argument = "jail-log-writer"

	// MonitorArgument makes the program run a command and copy the command's output to the log. The path of the log is
	// followed by the path of a PID file, and then by the command. If the command fails, the program exits with the
	// command's status. Otherwise it exits with the status of the process whose ID the command wrote to the PID file.
	MonitorArgument = "jail-monitor"
)

// exitUnknown is the exit status of the monitor if it cannot determine the status of the command. Docker uses the same
// value for its own failures.
const exitUnknown = 125

// init runs the log writer instead of main if the arguments ask for it. A host runs one log writer for each jail, so
// the process must be cheap. This package imports only a few standard packages, so Go initializes it before Keel's
// other dependencies, and a log writer never spends time or memory on those.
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
