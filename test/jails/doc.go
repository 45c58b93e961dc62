// Package jails tests the jail agent with real workloads on booted Linux hosts.
//
// Clients in jails and outside judge the result: they request pages and write numbered rows. Docker Compose, Podman and
// Caddy get the same inputs as Keel, and the results are compared. The tests install Keel with apt, from a package that
// they build from the binary under test, and run the commands of the guides as an ordinary user with sudo. With
// KEEL_TEST_USERNS=1, every jail of the real applications has a user namespace.
package jails
