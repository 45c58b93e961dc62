// Package freebsd tests Keel on disposable FreeBSD hosts, from outside and over SSH. It reboots
// them, cuts their power and changes their configuration. make test-freebsd runs it; see
// docs/develop/testing.md.
package freebsd
