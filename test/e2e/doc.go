// Package e2e tests the built binary from outside, and has the script of make run.
package e2e
