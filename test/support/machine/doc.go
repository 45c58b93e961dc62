// Package machine boots Debian hosts with systemd as PID 1 in namespaces, without a
// container engine. It starts processes on them like pods with hostPID, with the host's
// root at a directory. Linux only, as uid 0.
package machine
