package logfile

import (
	"io"
	"os"
	"syscall"
	"time"
)

// Argument makes every program that contains this package copy its standard input to the log that the
// next argument names, and do nothing else.
const Argument = "jail-log-writer"

// A host has one such process for each jail. This package imports only the standard library, so it is
// initialized before Keel's other libraries, which would cost each of them time and memory.
func init() { //nolint:gochecknoinits // main is too late
	if len(os.Args) != 3 || os.Args[1] != Argument {
		return
	}

	log := NewWriter(os.Args[2], time.Now) //nolint:forbidigo // the real clock is injected here
	log.endLastLine()

	_, _ = io.Copy(log, os.Stdin) // until the command and its children have exited
	log.Close()

	syscall.Exit(0) // os.Exit would pause for a second under the race detector
}
