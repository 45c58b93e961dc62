package kernel

import (
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/machine"
)

// On a booted host /proc/sys is read-only but for net, whose settings are the host's own.
func TestHost(t *testing.T) {
	h := machine.Boot(t, machine.Options{})
	noModule := "there is no command modprobe" // in the minimal Debian
	if _, err := os.Stat("/proc/modules"); err != nil {
		noModule = "this kernel has no modules"
	}
	m := contract.Machine(t, h.Root(), h.Runner())
	for _, c := range []struct {
		name, before string // before is a command on the host
		handler      handler.Handler
		params       map[string]string
		changed      bool
		wantErr      string
		file, live   string // what a shell on the host prints afterwards
	}{
		{name: "several numbers", handler: Sysctl{}, params: set("net.ipv4.tcp_rmem", "4096 98304 1048576"), changed: true,
			file: "cat /etc/sysctl.d/99-keel-net.ipv4.tcp_rmem.conf", live: "# Managed by Keel.\nnet.ipv4.tcp_rmem = 4096 98304 1048576"},
		{name: "again", handler: Sysctl{}, params: set("net/ipv4/tcp_rmem", "4096\t98304\t1048576"),
			file: "sysctl -n net.ipv4.tcp_rmem", live: "4096\t98304\t1048576"},
		{name: "changed by hand", before: "sysctl -w 'net.ipv4.tcp_rmem=4096 8192 65536'", handler: Sysctl{}, params: set("net.ipv4.tcp_rmem", "4096 98304 1048576"), changed: true,
			file: "sysctl -n net.ipv4.tcp_rmem", live: "4096\t98304\t1048576"},
		{name: "in a directory", handler: Sysctl{}, params: set("net/ipv4/conf/lo/forwarding", "1"), changed: true,
			file: "cat /proc/sys/net/ipv4/conf/lo/forwarding", live: "1"},
		{name: "a value that the kernel refuses", handler: Sysctl{}, params: set("net.ipv4.ip_default_ttl", "4000"), wantErr: "Invalid argument",
			file: "ls /etc/sysctl.d | grep -c ttl; sysctl -n net.ipv4.ip_default_ttl", live: "0\n64"},
		{name: "half a value", handler: Sysctl{}, params: set("net.ipv4.ip_local_port_range", "40000"), wantErr: `the kernel has "40000 60999"`,
			file: "ls /etc/sysctl.d | grep -c range; sysctl -n net.ipv4.ip_local_port_range", live: "0\n32768\t60999"},
		{name: "is a group of settings", handler: Sysctl{}, params: set("net.ipv4", "1"), wantErr: "net.ipv4 is a group of settings",
			file: "ls /etc/sysctl.d | grep -c 'ipv4.conf$'; true", live: "0"},
		{name: "a setting that is not there", handler: Sysctl{}, params: set("net.ipv4.nope", "4"), wantErr: "No such file or directory: correct the key",
			file: "ls /etc/sysctl.d | grep -c nope; true", live: "0"},
		{name: "a read-only setting", handler: Sysctl{}, params: set("vm.swappiness", "7"), wantErr: "vm.swappiness",
			file: "ls /etc/sysctl.d | grep -c swap; true", live: "0"},
		{name: "a module that is built in", handler: Kmod{}, params: load("printk"), changed: true,
			file: "cat /etc/modules-load.d/keel-printk.conf", live: "# Managed by Keel.\nprintk"},
		{name: "a module that is not there", handler: Kmod{}, params: load("keel_none", "parameters", "a=1"), wantErr: noModule,
			file: "ls /etc/modules-load.d /etc/modprobe.d | grep -c none; true", live: "0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.before != "" {
				h.Exec(t, "sh", "-ec", c.before)
			}
			m.Forget()
			res := drift.Ensure(t.Context(), m.Target(handler.Spec{ID: "sample", Handler: c.handler, Params: c.params}), drift.Options{})
			if res.Changed != c.changed || (res.Err == nil) != (c.wantErr == "") || res.Err != nil && !strings.Contains(res.Err.Error(), c.wantErr) {
				t.Errorf("got %v, %v, want %v, %q", res.Changed, res.Err, c.changed, c.wantErr)
			}
			if got := h.Exec(t, "sh", "-c", c.file); got != c.live {
				t.Errorf("%s: got %q, want %q", c.file, got, c.live)
			}
		})
	}
}
