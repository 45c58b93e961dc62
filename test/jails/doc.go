// Package jails tests the jail agent with real workloads on booted Linux hosts.
package jails
