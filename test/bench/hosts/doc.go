// Package hosts compares the built bin/keel with other programs on a booted Debian. Its
// benchmark prints a table for docs/develop/performance.md; make bench runs it. Linux
// only, as uid 0.
package hosts
