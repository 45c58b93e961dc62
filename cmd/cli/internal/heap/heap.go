// Package heap postpones the first garbage collection of short commands. Import it for that
// side effect.
//
// The Kubernetes libraries allocate more than Go's initial 4 MiB before main begins, and the
// resulting collections took a quarter of a no-op apply. This package imports only the standard
// library, so it is initialized before them. Daemons keep the small heap.
package heap

import (
	"os"
	"runtime"
	"runtime/debug"
	"slices"
)

func init() { //nolint:gochecknoinits // main is too late
	isShortCommand := len(os.Args) >= 2 && slices.Contains([]string{"apply", "compose", "diff", "validate"}, os.Args[1])
	if !isShortCommand || os.Getenv("GOGC") != "" {
		return
	}

	previous := debug.SetGCPercent(1000) // the first collection is at 40 MiB, and restores the default
	runtime.AddCleanup(new(*int), func(percent int) { debug.SetGCPercent(percent) }, previous)
}
