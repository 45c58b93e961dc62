// Package parts checks for what tests need besides Go: root, strace, a Debian root. If
// a part is missing, it skips the test and describes how to get it. With CI=true it fails
// the test instead, so that a skip never looks like a success.
//
// make parts builds the roots from the mirror that the machine itself uses. debian-root is a minimal Debian 13 with
// systemd, and each NAME.install file in this directory says what another root adds. Kubernetes 1.34 and tools such as
// helm and SeaweedFS's weed are pinned downloads; see [Path]. etcd, prometheus, wireguard-go and zfs-fuse come from
// Debian's packages, and pebble has the version of go.mod. zfs-fuse also needs the part /dev/fuse, and [MountXFS] needs
// mkfs.xfs and /dev/loop-control. Only make parts KEEL_SOAK=1 builds updates-root.
//
// The system suites take Keel from KEEL_TEST_BINARY, its image from KEEL_TEST_IMAGE and its Debian package from
// KEEL_TEST_PACKAGE. Without these variables, a suite builds what it needs. Other variables replace a part:
//
// KUBEBUILDER_ASSETS is a directory with the binaries of another Kubernetes release. KEEL_TEST_CONTAINERD is a
// directory with another containerd and containerd-shim-runc-v2. KEEL_TEST_K0S is the binary of k0s, in place of an
// imitation that fails in the same ways as k0s 1.34. KEEL_TDNF_ROOT is a root with tdnf, rpmbuild and createrepo_c, in
// which TestManagers_contractInARoot runs the program that Debian lacks. KEEL_TEST_COMPOSE lists directories, separated
// by colons, with other people's Compose files one level below, which TestCorpus converts.
package parts

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Need skips t, or fails it if CI=true, unless every named dependency exists. A name is
// "root", a directory that Dir knows, "cgroup2" or "mounted root" (mounts of this process),
// "/dev/fuse", "/dev/loop-control", a command that Path knows, or a command on PATH. A slow check
// of the build needs "CI=true".
//
// "root" means root with all its privileges. The root of an ordinary container may not mount, so
// these tests are skipped there.
func Need(t testing.TB, names ...string) {
	t.Helper()

	if testing.Short() {
		t.Skipf("needs %s: not used with -short", strings.Join(names, ", "))
	}

	for _, name := range names {
		if err := find(name); err != nil {
			Missing(t, name, err.Error())
		}
	}
}

// Missing skips t, or fails it if CI=true, because of a part that only the test itself
// can check. how describes how to get it.
func Missing(t testing.TB, name, how string) {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatalf("needs %s: %s", name, how)
	}

	t.Skipf("needs %s: %s", name, how)
}

// Dir returns the directory of a built part: "debian-root" is the root of a minimal
// Debian with systemd, "packages-root" the same with other package managers, and
// "services-root" with the services of an appliance, which are off. "node-root" has
// containerd, runc and CNI plugins. "zfs-fuse" and "prometheus" are
// unpacked Debian packages, and "pebble" is the ACME test server itself.
// All tests share them and must not write to them.
func Dir(name string) string {
	return filepath.Join(cache(), name)
}

// The programs that tools/fetch.sh downloads.
var (
	tools      = []string{"actionlint", "caddy", "coredns", "docker-buildx", "docker-compose", "goreleaser", "helm", "mdbook-mermaid", "syft", "weed"}
	kubernetes = []string{"kubeadm", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl", "kubelet", "kube-proxy"}
)

// Path returns the path of a downloaded tool, etcd or a Kubernetes binary in the cache.
// KUBEBUILDER_ASSETS takes precedence for the last two. Call Need first.
func Path(name string) string {
	if dir := os.Getenv("KUBEBUILDER_ASSETS"); dir != "" && !slices.Contains(tools, name) {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil {
			return path
		}
	}

	if name == "etcd" {
		return filepath.Join(Dir("etcd-server"), "usr/bin/etcd")
	}

	return filepath.Join(cache(), "bin", name)
}

func find(name string) error {
	if name == "etcd" || slices.Contains(tools, name) || slices.Contains(kubernetes, name) {
		if _, err := os.Stat(Path(name)); err != nil {
			return fmt.Errorf("download it once with `make parts` as root")
		}
		return nil
	}

	switch name {
	case "root":
		if os.Geteuid() != 0 {
			return fmt.Errorf("run the tests as root")
		}

		if !mayMount() {
			return fmt.Errorf("run the tests where root may mount, such as outside a container")
		}
	case "CI=true":
		if os.Getenv("CI") != "true" {
			return fmt.Errorf("set it to run the checks that build Keel again")
		}
	case "/dev/fuse":
		if _, err := os.Stat(name); err != nil {
			return fmt.Errorf("run the tests where the kernel has FUSE, and a container has the device")
		}
	case "/dev/loop-control":
		if _, err := os.Stat(name); err != nil {
			return fmt.Errorf("run the tests where the kernel has loop devices, and a container has them too")
		}
	case "debian-root", "packages-root", "services-root", "guest-root", "jails-root", "node-root", "cloud-root",
		"grub-root", "podman-root", "docker-root", "apps-root", "dumps-root", "server-root", "server12-root",
		"builders-root", "web12-root", "patching-root", "zfs-fuse", "prometheus", "wireguard-go":
		if _, err := os.Stat(filepath.Join(Dir(name), ".complete")); err != nil {
			return fmt.Errorf("build it once with `make parts` as root")
		}
	case "more-apps-root", "updates-root":
		if _, err := os.Stat(filepath.Join(Dir(name), ".complete")); err != nil {
			return fmt.Errorf("build it once with `make parts KEEL_SOAK=1` as root")
		}
	case "pebble":
		if _, err := os.Stat(Dir(name)); err != nil {
			return fmt.Errorf("build it once with `make parts` as root")
		}
	case "cgroup2":
		if !mounted(func(_, kind string) bool { return kind == name }) {
			return fmt.Errorf("mount it: mount -t cgroup2 none /sys/fs/cgroup")
		}
	case "mounted root":
		if !mounted(func(point, _ string) bool { return point == "/" }) {
			return fmt.Errorf("run the tests where / is a mount point, not in a plain chroot")
		}
	default:
		if _, err := exec.LookPath(name); err != nil {
			pkg, ok := packages[name]
			if !ok {
				return fmt.Errorf("install it: %s is not on PATH", name)
			}

			return fmt.Errorf("install it: apt-get install %s", pkg)
		}
	}

	return nil
}

// mounted reports whether a mount of this process matches.
func mounted(is func(point, kind string) bool) bool {
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return false
	}

	for line := range strings.Lines(string(mounts)) {
		if f := strings.Fields(line); len(f) > 2 && is(f[1], f[2]) {
			return true
		}
	}

	return false
}

// packages maps commands that tests need to their Debian packages.
var packages = map[string]string{
	"age":                "age",
	"bindfs":             "bindfs",
	"chattr":             "e2fsprogs",
	"chromedriver":       "chromium-driver",
	"gcc":                "gcc",
	"getcap":             "libcap2-bin",
	"getfacl":            "acl",
	"getfattr":           "attr",
	"ip":                 "iproute2",
	"lsattr":             "e2fsprogs",
	"mkdocs":             "mkdocs-material",
	"mkfs.ext4":          "e2fsprogs",
	"mkfs.xfs":           "xfsprogs",
	"mount":              "util-linux",
	"nsenter":            "util-linux",
	"qemu-system-x86_64": "qemu-system-x86",
	"setcap":             "libcap2-bin",
	"setfacl":            "acl",
	"setfattr":           "attr",
	"shellcheck":         "shellcheck",
	"ssh":                "openssh-client",
	"ssh-keygen":         "openssh-client",
	"strace":             "strace",
	"unshare":            "util-linux",
}

// cache returns $KEEL_CACHE, or .cache at the top of the checkout.
func cache() string {
	if dir := os.Getenv("KEEL_CACHE"); dir != "" {
		return dir
	}
	return filepath.Join(Top(), ".cache")
}

// Top returns the root of the checkout.
func Top() string {
	dir, err := os.Getwd()
	for err == nil && !strings.HasSuffix(dir, "/") {
		if _, err := os.Stat(filepath.Join(dir, "go.work")); err == nil {
			break
		}

		dir = filepath.Dir(dir)
	}

	return dir
}
