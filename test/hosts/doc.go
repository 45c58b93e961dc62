// Package hosts tests what all commands that change a host have in common: the guard, health checks, the history and
// undo.
package hosts
