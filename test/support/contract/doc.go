// Package contract has test suites for interfaces. Every implementation runs them,
// fakes included.
package contract
