// Package heap postpones the first garbage collection of short commands. Import it for that
// side effect.
//
// The Kubernetes libraries allocate more than Go's initial 4 MiB before main begins, and the
// resulting collections took a quarter of a no-op apply. This package imports only the standard
// library, so it is initialized before them. Daemons keep the small heap, and the node agent gets
// a smaller one.
package heap

import (
	"os"
	"runtime"
	"runtime/debug"
)

func init() { //nolint:gochecknoinits // main is too late
	if len(os.Args) < 2 || os.Getenv("GOGC") != "" {
		return
	}

	switch os.Args[1] {
	case "apply", "compose", "diff", "validate":
		runtime.MemProfileRate = 0 // they serve no profile

		previous := debug.SetGCPercent(1000) // the first collection is at 40 MiB, and restores the default
		runtime.AddCleanup(new(*int), func(percent int) { debug.SetGCPercent(percent) }, previous)
	case "node-agent":
		debug.SetGCPercent(60) // it takes memory from the pods of every node, and mostly waits
	}
}
