package freebsd

import (
	"bytes"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
)

func (h *fakeHost) options() Options {
	self, _ := os.Executable()
	return Options{
		Dir: h.own, Enter: []string{self, "enter", h.own}, Run: h, Root: h.root, Pool: "zroot", Runs: h.runs, waitTimeout: time.Second,
		mountedAt: h.mountedAt, identify: h.identify, snapshotDir: func(dir, name string) string { return dir + "@" + name },
	}
}

// blockingCommand is a command that runs until it gets a signal. It exits with status 3 on SIGUSR1.
func blockingCommand(t *testing.T) []string {
	t.Helper()
	fifo := t.TempDir() + "/fifo"
	if err := unix.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{"/bin/sh", "-c", `exec 3<>"$0"; trap "exit 3" USR1; read x <&3`, fifo}
}

// catches reports whether a process has a handler for a signal.
func catches(t *testing.T, pid int, s syscall.Signal) bool {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	_, mask, _ := strings.Cut(string(status), "SigCgt:\t")
	mask, _, _ = strings.Cut(mask, "\n")
	caught, err := strconv.ParseUint(mask, 16, 64)
	if err != nil {
		t.Fatal(err)
	}
	return caught>>(s-1)&1 == 1 && bytes.HasPrefix(status, []byte("Name:\tsh\n"))
}

// The contract runs on a simulated FreeBSD host.
func TestDriver_contract(t *testing.T) {
	hosts := map[*testing.T]*fakeHost{}
	contract.JailDriver(t, contract.JailHost{
		Image: "zroot/keel/base/x", Pool: "zroot/keel/jails", Sleep: blockingCommand(t),
		Talk: []string{"/bin/sh", "-c", "cat; echo root >&2; exit 3"},
		Driver: func(t *testing.T) driver.Driver {
			hosts[t] = newFakeHost(t)
			return New(hosts[t].options())
		},
		Restart: func(t *testing.T, _ driver.Driver) driver.Driver { return New(hosts[t].options()) },
		Unlimited: func(t *testing.T) driver.Driver {
			hosts[t] = newFakeHost(t)
			hosts[t].noRACCT = true
			return New(hosts[t].options())
		},
		Exit: func(t *testing.T, d driver.Driver, name string) {
			list, err := d.Jails.List(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			pid := list[name].PID
			for !catches(t, pid, syscall.SIGUSR1) { // it is in the jail before it begins
				runtime.Gosched()
			}
			if err := syscall.Kill(pid, syscall.SIGUSR1); err != nil {
				t.Fatal(err)
			}
		},
		Foreign: func(t *testing.T, _ driver.Driver, name string) {
			h := hosts[t]
			h.mu.Lock()
			defer h.mu.Unlock()
			h.ifaces = append(h.ifaces, &fakeIface{name: name + "a", kind: "epair", ether: "02:00:00:00:00:01"})
		},
	})
}

func TestExec_typeOfTheTerminal(t *testing.T) {
	d := New(newFakeHost(t).options())
	const root = "zroot/keel/jails/ka"
	err := d.Datasets.Clone(t.Context(), "zroot/keel/base/x", root, 0)
	if err == nil {
		err = d.Jails.Create(t.Context(), driver.Config{Name: "ka", Root: d.Datasets.Path(root)})
	}
	if err != nil {
		t.Fatal(err)
	}
	var out, message bytes.Buffer
	_, err = d.Jails.Exec(t.Context(), "ka", driver.Command{Argv: []string{"/bin/sh", "-c", "echo $TERM"}, Terminal: "vt100"}, command.Streams{Out: &out, Err: &message})
	if err != nil || out.String() != "vt100\n" {
		t.Errorf("%q, %q, %v", &out, &message, err)
	}
}
