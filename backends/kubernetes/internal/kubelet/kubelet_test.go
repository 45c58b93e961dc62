package kubelet

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/contract"
)

// hostWithKubelet returns a root on which a kubelet runs with the given flags.
func hostWithKubelet(t *testing.T, flags string) string {
	t.Helper()

	root := t.TempDir()
	contract.Files(
		"/proc/7/comm", "kubelet\n",
		"/proc/7/cmdline", "kubelet\x00"+strings.ReplaceAll(flags, " ", "\x00"),
		"/etc/resolv.conf", "",
		"/kubelet.yaml", "resolvConf: /missing\nmaxPods: 10\n",
		"/kubelet.d/10-dns.conf", "resolvConf: ''\n",
		"/kubelet.d/ignored.yaml", "resolvConf: /ignored\n",
	)(t, root)

	if err := os.Symlink(root, root+"/proc/7/root"); err != nil {
		t.Fatal(err)
	}

	return root
}

func TestRead_precedence(t *testing.T) {
	for flags, want := range map[string]string{
		"":                       "/etc/resolv.conf",
		"--config /kubelet.yaml": "/missing",
		"--config=/kubelet.yaml --config-dir=/kubelet.d": "",
		"--config=/kubelet.yaml --resolv-conf=/other":    "/other",
	} {
		if settings, err := Read(hostWithKubelet(t, flags)); err != nil || settings.ResolvConf != want {
			t.Errorf("%s: got %+v, %v", flags, settings, err)
		}
	}
}

func TestRead_ignoresAKubeletInAContainer(t *testing.T) {
	root := hostWithKubelet(t, "")

	if err := errors.Join(os.Remove(root+"/proc/7/root"), os.Symlink(t.TempDir(), root+"/proc/7/root")); err != nil {
		t.Fatal(err)
	}

	if _, err := Read(root); !errors.Is(err, ErrNotRunning) {
		t.Errorf("got %v", err)
	}
}

func TestRead_quotesNothingOfAnInvalidFile(t *testing.T) {
	root := hostWithKubelet(t, "--config=/kubelet.yaml")
	contract.Files("/kubelet.yaml", "token: *hunter2")(t, root)

	if _, err := Read(root); fmt.Sprint(err) != "/kubelet.yaml is not a valid KubeletConfiguration" {
		t.Errorf("got %v", err)
	}
}
