// Package command runs external commands on a host, directly, in a chroot or in the namespaces of PID 1.
//
// A [Cmd] describes one command. Every command has a timeout and an output limit, and is marked as either a read-only
// query or a change. A [Runner] runs commands: [At] returns the Runner for a host's root, [Exec] starts the processes,
// and [Cache] and [ReadOnly] wrap another Runner.
//
// Handlers, backends and jail drivers run all their commands through this package. No other package starts processes,
// except for the monitor of a jail in package logfile.
package command
