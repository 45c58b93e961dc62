// Package hosts tests what all commands that change a host have in common: the guard, health checks, the history and
// undo.
//
// It runs generated histories of changes, undos and edits by hand, on scratch roots and booted hosts, and compares dry
// runs with real runs. An observer that logs in over SSH judges the result; see package usedhost.
package hosts
