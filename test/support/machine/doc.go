// Package machine boots Debian hosts with systemd as PID 1 in namespaces, without a
// container engine. It starts processes on them like pods with hostPID, with the host's
// root at a directory. Linux only, as uid 0.
//
// [Boot] starts a host on an overlay of a root from package parts. With UserNamespace, it stands in for LXC.
// [NewSwitch] and [NewRouter] connect hosts, with partitions and captures. [RunGuest] boots a kernel in QEMU, for
// modules, sysctls, cgroup v2 and real reboots.
//
// The hosts share the disk of the temporary directory. Their jail agents have the setting low-disk-space: 512M, so that
// the results do not depend on how full that disk is.
package machine
