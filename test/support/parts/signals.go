package parts

import (
	"os"
	"os/signal"
	"syscall"
)

// DefaultSignals lets SIGINT and SIGHUP end the processes that the test binary starts from now on.
// A shell script ignores SIGINT for a command in the background, nohup ignores SIGHUP, and child
// processes inherit that. They inherit no handler, so this one drops the signal only for the test
// binary. Go's runtime already has a handler for SIGQUIT.
func DefaultSignals() {
	for _, s := range []os.Signal{syscall.SIGINT, syscall.SIGHUP} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
}
