// Package hosts tests what all commands that change a host have in common: the guard, the trial, the history and
// the way back.
package hosts
