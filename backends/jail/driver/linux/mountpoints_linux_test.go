package linux

import (
	"os"
	"strings"
	"testing"

	specs "github.com/opencontainers/runtime-spec/specs-go"
)

func TestPlaceMounts(t *testing.T) {
	const refused = "which is reserved"

	for _, tt := range []struct{ script, destination, want string }{
		{"true", "/etc/hosts", "/etc/hosts"},
		{"ln -s /etc root/dev", "/dev/init", "/dev/init"},
		{"ln -s /etc root/proc; mkfifo root/sys", "/sys/fs/cgroup", "/sys/fs/cgroup"},
		{"mkdir root/dev; ln -s /etc root/dev/shm", "/dev/shm", "/dev/shm"},
		{"mkdir root/var; ln -s ../run root/var/run", "/var/run/secrets/a", "/run/secrets/a"},
		{"ln -s /dev/shm root/shm", "/shm", "/dev/shm"},
		{"ln -s /elsewhere volume/a", "/volume/a/b", "/elsewhere/b"},

		{"ln -s / root/a", "/a", refused},
		{"ln -s ../../.. root/a", "/a", refused},
		{"ln -s /dev root/a", "/a", refused},
		{"mkdir root/etc; ln -s /dev/null root/etc/hosts", "/etc/hosts", refused},
		{"ln -s /proc/sys/kernel root/etc", "/etc/resolv.conf", refused},
		{"ln -s /sys root/run", "/run/secrets/a", refused},
		{"ln -s / volume/a", "/volume/a", refused},
		{"ln -s /dev/pts volume/a", "/volume/a", refused},
	} {
		dir := systemWith(t, "mkdir root volume; "+tt.script).DataDir

		mounts := []specs.Mount{
			{Destination: "/proc", Type: "proc"},
			{Destination: "/dev", Type: "tmpfs"},
			{Destination: "/sys", Type: "sysfs"},
			{Destination: "/volume", Type: "bind", Source: dir + "/volume"},
			{Destination: tt.destination, Type: "bind"},
		}

		err := placeMounts(dir+"/root", mounts)

		got := mounts[4].Destination
		if err != nil {
			got = err.Error()
		}

		if got != tt.want && (tt.want != refused || !strings.Contains(got, refused)) {
			t.Errorf("%s: got %s, want %s", tt.script, got, tt.want)
		}

		for _, name := range runtimeDirs() {
			if info, err := os.Lstat(dir + "/root" + name); err == nil && !info.IsDir() {
				t.Errorf("%s: %s is still no directory", tt.script, name)
			}
		}
	}
}
