package parts

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// make parts installs everything that Need may require.
func TestPackages_areInstalledByMakeParts(t *testing.T) {
	data, err := os.ReadFile("debian-packages.txt")
	if err != nil {
		t.Fatal(err)
	}
	listed := strings.Fields(string(data))
	for command, pkg := range packages {
		if !slices.Contains(listed, pkg) {
			t.Errorf("debian-packages.txt lacks %s, which holds %s", pkg, command)
		}
	}
	if !slices.IsSorted(listed) {
		t.Error("debian-packages.txt is not sorted")
	}
}

func TestFind_suggestsHowToInstall(t *testing.T) {
	t.Setenv("KEEL_CACHE", t.TempDir())
	t.Setenv("KUBEBUILDER_ASSETS", "")
	t.Setenv("PATH", t.TempDir())
	tests := []struct{ name, want string }{
		{"debian-root", "build it once with `make parts` as root"},
		{"kube-apiserver", "download it once with `make parts` as root"},
		{"setfacl", "install it: apt-get install acl"},
		{"frobnicate", "install it: frobnicate is not on PATH"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if err := find(tt.name); err == nil || err.Error() != tt.want {
				t.Errorf("find = %v, want %s", err, tt.want)
			}
		})
	}
}

func TestDir_isInTheCache(t *testing.T) {
	t.Setenv("KEEL_CACHE", "/var/cache/keel")
	if got := Dir("debian-root"); got != "/var/cache/keel/debian-root" {
		t.Errorf("Dir = %s", got)
	}
	t.Setenv("KEEL_CACHE", "")
	top, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	if got, want := Dir("debian-root"), filepath.Join(top, ".cache", "debian-root"); got != want {
		t.Errorf("Dir = %s, want %s", got, want)
	}
}

func TestPath_prefersKubebuilderAssets(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("KUBEBUILDER_ASSETS", dir)
	if err := os.WriteFile(filepath.Join(dir, "etcd"), nil, 0o755); err != nil {
		t.Fatal(err)
	}
	if etcd, kubelet := Path("etcd"), Path("kubelet"); filepath.Dir(etcd) != dir || filepath.Dir(kubelet) == dir {
		t.Errorf("got %s and %s, want only the first in %s", etcd, kubelet, dir)
	}
}
