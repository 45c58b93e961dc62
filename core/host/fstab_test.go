package host

import (
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/must"
)

func TestFstabPaths(t *testing.T) {
	for line, want := range map[string]string{
		"":                                       "",
		" # /a /b ext4 rw":                       "",
		"LABEL=a\t/my\\040data\text4\n":          "/my data",
		"/image /b ext4 rw 0 0":                  "/b|/image",
		"a /b none ro,bind":                      "/b|a",
		"/swapfile none swap sw":                 "/swapfile",
		"UUID=1 swap swap sw":                    "",
		"a /b overlay lowerdir=/c:/d,workdir=/e": "/b|/c|/d|/e",
		"home/u/image /b ext4 rw":                "/b|/home/u/image",
		"bindfs#/srv/a /b fuse rw":               "/b|/srv/a",
		"/dev/sda /b xfs logdev=/srv/log":        "/b|/dev/sda|/srv/log",
		"/c=RW:/d /b fuse.mergerfs rw":           "/b|/c|/d",
		"/c:/d /b none bind":                     "/b|/c:/d",
		"/dev/pci-0:1 /b ext4 rw":                "/b|/dev/pci-0:1",
		"tank/data /b zfs rw":                    "/b",
		"server:/export /b nfs rw":               "/b",
	} {
		if got := strings.Join(FstabPaths(line), "|"); got != want {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
}

func TestCheckFstab(t *testing.T) {
	const mounted = "a /tmp/m tmpfs rw\n"

	root := t.TempDir()
	must.NoError(t, os.MkdirAll(root+"/tmp/m", 0o755))
	must.NoError(t, os.MkdirAll(root+"/proc/1", 0o755))
	must.NoError(t, os.Chmod(root+"/tmp", fs.ModeSticky|0o777))
	must.NoError(t, os.WriteFile(root+"/proc/1/mounts", []byte(mounted), 0o644))

	for _, tt := range []struct {
		name      string
		now, next string
		isSafe    bool
	}{
		{"a safe entry returns", "", "a /data tmpfs rw\n", true},
		{"an unsafe entry returns", "# a /tmp/new tmpfs rw\n", "a /tmp/new tmpfs rw\n", false},
		{"an unsafe entry stays", "a /tmp/new tmpfs rw\n", "a\t/tmp/new tmpfs rw 0 0\n", true},
		{"an unsafe entry is removed", "a /tmp/new tmpfs rw\n", "", true},
		{"a hidden mount point returns", "", mounted, false},
		{"its options change", "a /tmp/m tmpfs ro\n", mounted, true},
		{"it becomes a source", mounted, mounted + "/tmp/m /data none bind\n", false},
	} {
		if err := openTree(t, root).CheckFstab(tt.now, tt.next); (err == nil) != tt.isSafe {
			t.Errorf("%s: got %v", tt.name, err)
		}
	}
}
