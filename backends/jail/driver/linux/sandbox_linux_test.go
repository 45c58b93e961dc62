package linux

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/test/support/parts"
)

func TestRuntimeSpec_confinesTheJail(t *testing.T) {
	if _, err := findProgram("catatonit", "catatonit"); err != nil {
		parts.Missing(t, "catatonit", err.Error())
	}

	b := newBundle(driver.Config{
		Root:  t.TempDir(),
		Files: []driver.File{{Path: "/key"}},
		Sandbox: driver.Sandbox{
			NoNewPrivileges: true,
			ReadOnlyRoot:    true,
			Capabilities:    apijail.Capabilities{Drop: []string{"ALL"}, Add: []string{"KILL"}},
			Devices:         []apijail.Device{{HostPath: "/dev/null", ReadOnly: true}},
			Tmpfs:           []apijail.Tmpfs{{MountPath: "/run"}},
		},
	})

	p, err := process(users{new(system)}, b, driver.Command{User: "80:81"}, false)
	if err != nil {
		t.Fatal(err)
	}

	spec, err := jails{&system{cgroups: cgroups{v2: true}}}.runtimeSpec("confined", mainContainer, b, p)
	if err != nil {
		t.Fatal(err)
	}

	includes := func(what string, got []string, want ...string) {
		for _, item := range want {
			if !slices.Contains(got, item) {
				t.Errorf("%s: %v lacks %s", what, got, item)
			}
		}
	}

	options := map[string][]string{}
	for _, mount := range spec.Mounts {
		options[mount.Destination] = mount.Options
	}

	var namespaces []string
	for _, namespace := range spec.Linux.Namespaces {
		namespaces = append(namespaces, string(namespace.Type))
	}

	includes("namespaces", namespaces, "pid", "ipc", "uts", "mount", "network", "cgroup")
	includes("masked", spec.Linux.MaskedPaths, "/proc/kcore", "/proc/keys", "/sys/firmware",
		"/proc/acpi", "/proc/asound", "/proc/latency_stats", "/proc/timer_list", "/proc/timer_stats",
		"/proc/sched_debug", "/proc/scsi", "/sys/devices/virtual/powercap")
	includes("read-only", spec.Linux.ReadonlyPaths, "/proc/sys", "/proc/sysrq-trigger", "/proc/bus", "/proc/fs", "/proc/irq")
	includes("devices", options["/dev"], "nosuid", "mode=755")
	includes("terminals", options["/dev/pts"], "nosuid", "noexec", "newinstance", "mode=0620")
	includes("init", options[initPath], "ro")
	includes("tmpfs", options["/run"], "nosuid", "nodev")

	for _, target := range []string{"/sys", cgroupMount, "/key"} {
		includes(target, options[target], "ro", "nosuid", "nodev")
	}

	for _, target := range []string{"/proc", "/sys", cgroupMount, "/dev/shm", "/dev/mqueue"} {
		includes(target, options[target], "nosuid", "noexec", "nodev")
	}

	devices := spec.Linux.Resources.Devices

	for what, holds := range map[string]bool{
		"the declared user":  p.User.UID == 80 && p.User.GID == 81,
		"no other group":     slices.Equal(p.User.AdditionalGids, []uint32{81}),
		"the usual umask":    *p.User.Umask == 0o022,
		"nothing to inherit": len(p.Capabilities.Ambient)+len(p.Capabilities.Inheritable) == 0,
		"one type of device": devices[1].Type == "c",
		"no new privileges":  p.NoNewPrivileges,
		"one capability":     slices.Equal(p.Capabilities.Bounding, []string{"CAP_KILL"}),
		"a read-only root":   spec.Root.Readonly,
		"a seccomp filter":   spec.Linux.Seccomp.DefaultAction == specs.ActErrno,
		"no other devices":   devices[0] == specs.LinuxDeviceCgroup{Access: "rwm"},
		"a read-only device": devices[1].Access == "r" && *devices[1].Major == 1 && *devices[1].Minor == 3,
	} {
		if !holds {
			t.Errorf("want %s", what)
		}
	}
}

func TestCheckSandbox(t *testing.T) {
	for want, sandbox := range map[string]driver.Sandbox{
		"<nil>":              {Tmpfs: []apijail.Tmpfs{{MountPath: "/system"}}},
		"outside /proc":      {Tmpfs: []apijail.Tmpfs{{MountPath: "/proc/sys"}}},
		"outside /sys":       {Tmpfs: []apijail.Tmpfs{{MountPath: "/sys"}}},
		"is not a device":    {Devices: []apijail.Device{{HostPath: "/etc/passwd"}}},
		"contains no device": {Devices: []apijail.Device{{HostPath: t.TempDir()}}},
		"this host has no":   {Devices: []apijail.Device{{HostPath: "/dev/missing"}}},
	} {
		if err := new(system).checkSandbox(t.Context(), sandbox); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestNew_keepsItsDirectoriesPrivateAndRefusesMountOptions(t *testing.T) {
	o := Options{DataDir: t.TempDir() + "/a,upperdir=b", RunDir: t.TempDir() + "/run"}
	if _, err := New(o); !strings.Contains(fmt.Sprint(err), "overlayfs cannot use") {
		t.Errorf("got %v", err)
	}

	for _, dir := range []string{o.DataDir, o.RunDir + "/jails"} {
		if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
			t.Errorf("%s is not private: %v", dir, err)
		}
	}
}

func TestFindDevices_followsNoSymlinkInADirectory(t *testing.T) {
	nodes, err := findDevices(systemWith(t, "ln -s /dev/null link").DataDir, "/dev/a")
	if !strings.Contains(fmt.Sprint(err), "contains no device") {
		t.Errorf("got %v, %v", nodes, err)
	}
}
