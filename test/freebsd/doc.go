// Package freebsd tests Keel on disposable FreeBSD hosts, from outside and over SSH. It reboots
// them, cuts their power and changes their configuration. make test-freebsd runs it; see
// docs/develop/testing.md.
//
// FREEBSD_HOSTS lists SSH destinations that log in as root without a password. Each needs pkg, a name server in
// resolv.conf, and the pool zroot with boot environments. The tests of a cluster need two hosts on one network segment,
// and are skipped with one. FREEBSD_SSH is the SSH command, such as "ssh -F config", and defaults to ssh. FREEBSD_ARCH
// is amd64, the default, or arm64. KEEL_TEST_TIMEOUT is how long a test waits for one condition, such as the end of a
// reboot.
//
// The suite first configures each host like one that has been in use, with encrypted datasets, a default-deny pf.conf
// and a local resolver. To check that Keel can share a pool with an operator's own backups, some tests add a job that
// takes recursive snapshots, and runs zfs hold and zfs send on them. The suite builds Keel's package, and installs it
// with the commands of the guide. It runs the driver's contract tests on the first host, and tests jails and
// NodeConfigs from outside. It installs restic and nginx with pkg if the host lacks them, and nginx into the image of an
// Ingress unless the archive contains it.
//
// Under emulation, with a core for each host, the suite takes several hours. Use RUN to divide the tests among several
// hosts. On a host without access to the internet, disable FreeBSD's own package repositories, because the test of
// packages refreshes all repositories. With less than a core for each host, starting a jail can take longer than an
// update's progress deadline, and Keel rolls the update back. To avoid that, slow down the clocks of both hosts: choose
// the TSC timecounter, and set machdep.tsc_freq to three times its value.
//
// make test uses no FreeBSD host. It tests the driver against recorded output and a simulation of FreeBSD's programs,
// and the rc.d scripts against stand-ins for rc.subr and daemon.
package freebsd
