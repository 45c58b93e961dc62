// Package kubernetes measures the built bin/keel with a real API server. Its benchmarks print
// rows for the table in docs/develop/performance.md; make bench runs each once. Linux
// only.
package kubernetes
