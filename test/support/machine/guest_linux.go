package machine

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/parts"
)

// RunGuest boots Debian with its own kernel in QEMU, without a network, and runs a shell
// script there with -eux. It fails the test unless the script succeeds.
//
// The script runs in a copy of dir, which is also on its PATH. If it reboots the guest, it
// runs again from the start, and finds the files that it wrote. Emulation is slow, so put
// all checks of a package into one script.
func RunGuest(t testing.TB, dir, script string, kernelArguments ...string) {
	t.Helper()

	root := parts.Dir("guest-root")
	commandLine := "root=/dev/vda rootfstype=ext4 rw console=ttyS0 quiet mitigations=off no_timer_check cryptomgr.notests " +
		strings.Join(kernelArguments, " ")

	runGuest(t, "guest-root", dir, script,
		"-nic", "none", "-kernel", root+"/vmlinuz", "-initrd", root+"/boot/guest.initrd", "-append", commandLine)
}

// GuestLoopback is the address at which the guest of RunGRUBGuest reaches this machine's loopback.
const GuestLoopback = "10.0.2.2"

// RunGRUBGuest is RunGuest for a guest that boots through GRUB. It has no route beyond GuestLoopback.
func RunGRUBGuest(t testing.TB, dir, script string) {
	t.Helper()

	const network = "modprobe virtio_net; busybox ifconfig eth0 10.0.2.15 netmask 255.255.255.0 up\n"

	runGuest(t, "grub-root", dir, network+script,
		"-netdev", "user,id=net,ipv6=off", "-device", "virtio-net-pci,netdev=net,romfile=",
		"-kernel", parts.Dir("grub-root")+"/boot/grub/core.img")
}

func runGuest(t testing.TB, part, dir, script string, options ...string) {
	t.Helper()
	parts.Need(t, "root", part, "mkfs.ext4", "qemu-system-x86_64")

	if err := os.WriteFile(filepath.Join(dir, "run"), []byte(script), 0o644); err != nil {
		t.Fatal(err)
	}

	root := parts.Dir(part)
	work := t.TempDir()

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
	defer cancel()

	// The guest must not outlive a killed test. Its signal follows the end of the thread that has started it.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	run := func(argv ...string) {
		cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
		cmd.Dir = work
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}

		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", argv[0], err, out)
		}
	}

	run("mkfs.ext4", "-q", "-d", root, "root.img", "2G")
	run("mkfs.ext4", "-q", "-d", dir, "test.img", "1G")

	// With -icount the guest's clock follows its instructions. Otherwise a busy machine leaves it no
	// time between timer interrupts, and its timeouts expire.
	qemu := []string{
		"qemu-system-x86_64",
		"-accel", "tcg", "-icount", "shift=2", "-m", "1024",
		"-nodefaults", "-display", "none",
		"-drive", "file=root.img,format=raw,if=virtio,cache=unsafe",
		"-drive", "file=test.img,format=raw,if=virtio,cache=unsafe",
		"-serial", "file:console", "-serial", "file:output",
	}

	run(append(qemu, options...)...)

	if out, _ := os.ReadFile(work + "/output"); !bytes.Contains(out, []byte("\nexit status 0\r")) {
		console, _ := os.ReadFile(work + "/console")
		t.Errorf("the guest's script failed:\n%s\nconsole:\n%s", out, console)
	}
}
