// Package command runs external commands on a host, directly, in a chroot or in the
// namespaces of PID 1. Every command has a timeout and an output limit, and is marked as
// either a read-only query or a change. No other package starts processes, except for the
// monitor of a jail in package logfile.
package command
