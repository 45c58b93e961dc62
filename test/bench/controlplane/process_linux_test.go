package controlplane

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/must"
)

// A process is a daemon that stops with its benchmark.
type process int

func start(b *testing.B, argv ...string) process {
	cmd := exec.CommandContext(b.Context(), argv[0], argv[1:]...)
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay, cmd.SysProcAttr = &output, &output, time.Second, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must.Do(cmd.Start())
	b.Cleanup(func() {
		if _ = cmd.Wait(); b.Failed() {
			b.Logf("%s", output.Bytes()[max(0, output.Len()-1500):])
		}
	})
	return process(cmd.Process.Pid)
}

// cpu returns the user and system time so far, in seconds.
func (p process) cpu() float64 {
	fields := strings.Fields(string(must.Get(os.ReadFile(fmt.Sprintf("/proc/%d/stat", p)))))
	return float64(must.Get(strconv.Atoi(fields[13]))+must.Get(strconv.Atoi(fields[14]))) / 100
}

func (p process) peakMiB() float64 {
	_, rest, _ := strings.Cut(string(must.Get(os.ReadFile(fmt.Sprintf("/proc/%d/status", p)))), "VmHWM:")
	return must.Get(strconv.ParseFloat(strings.Fields(rest)[0], 64)) / 1024
}

// installed reports whether a peer is on PATH.
func installed(b *testing.B, name string) bool {
	_, err := exec.LookPath(name)
	if err != nil {
		b.Logf("install %s to compare with it", name)
	}
	return err == nil
}

func freeAddress() netip.AddrPort {
	l := must.Get(net.Listen("tcp4", "127.0.0.1:0"))
	return must.Get(netip.MustParseAddrPort(l.Addr().String()), l.Close())
}

func await(b *testing.B, what string, interval time.Duration, done func() bool) {
	b.Helper()
	for deadline := time.Now().Add(5 * time.Minute); !done(); <-time.After(interval) {
		if time.Now().After(deadline) {
			b.Fatal("timed out waiting for ", what)
		}
	}
}

func quantile(samples []float64, q float64) float64 {
	slices.Sort(samples)
	return samples[int(q*float64(len(samples)))]
}
