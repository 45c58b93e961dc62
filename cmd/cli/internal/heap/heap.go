// Package heap tunes the garbage collector for the command that is about to run. Import it for that side effect.
//
// For every command except the daemons, it postpones the first garbage collection. The Kubernetes libraries allocate more than Go's
// initial 4 MiB before main begins, and the resulting collections took a quarter of the time of a no-op apply. This
// package imports only the standard library, so it is initialized before those libraries.
//
// Daemons keep Go's default, except for the node agent, which collects more often to save memory.
package heap

import (
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
)

func init() { //nolint:gochecknoinits // main is too late
	if len(os.Args) < 2 || os.Getenv("GOGC") != "" {
		return
	}

	switch args := os.Args[1:]; {
	case args[0] == "node-agent":
		// The node agent takes memory away from the pods on every node, and is idle most of the time.
		debug.SetGCPercent(60)
	case prefersFastStart(args):
		postponeFirstCollection()
	}
}

// prefersFastStart reports whether a quick start matters more than memory for a command line, which is given without
// the program's name.
func prefersFastStart(args []string) bool {
	switch command := args[0]; {
	case command == "jail-agent":
		// The first jail of a host waits for the proxy process to start. The proxy then collects its garbage itself.
		return len(args) > 1 && args[1] == "proxy"
	case strings.HasPrefix(command, "jail-"): // a helper, such as the log writer that runs beside each jail
		return false
	case strings.HasPrefix(command, "-"): // any command may follow a flag
		return len(args) == 1
	default:
		return !slices.Contains([]string{"controlplane", "kata-agent", "node-agent", "rollback-watchdog", "ui"}, command)
	}
}

// postponeFirstCollection delays the first garbage collection until the heap reaches 40 MiB. After that collection, the
// previous GC setting is restored.
func postponeFirstCollection() {
	runtime.MemProfileRate = 0 // these commands serve no memory profile

	previous := debug.SetGCPercent(1000)
	runtime.AddCleanup(new(*int), func(percent int) { debug.SetGCPercent(percent) }, previous)
}
