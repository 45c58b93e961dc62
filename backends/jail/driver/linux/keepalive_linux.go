package linux

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/internal/netthread"
)

// shortenKeepAlive shortens the TCP keep-alive timers in the network namespace of a process, so that a lost peer is
// noticed within seconds. It refuses to change the host's namespace.
func shortenKeepAlive(pid int) error {
	return netthread.Run(func(host *os.File) error { return setKeepAlive(host, pid) })
}

// setKeepAlive enters the network namespace of a process and writes the keep-alive sysctls. The calling thread remains
// in that namespace afterwards.
func setKeepAlive(host *os.File, pid int) error {
	jail, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return err
	}
	defer jail.Close() //nolint:errcheck // read-only

	hostInfo, hostErr := host.Stat()
	jailInfo, jailErr := jail.Stat()
	if hostErr != nil || jailErr != nil || os.SameFile(hostInfo, jailInfo) {
		return fmt.Errorf("process %d is not known to be in a jail", pid)
	}

	if err := unix.Setns(int(jail.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("enter the network of process %d: %w", pid, err)
	}

	for setting, value := range map[string]string{"time": "3", "intvl": "1", "probes": "5"} {
		err := os.WriteFile("/proc/sys/net/ipv4/tcp_keepalive_"+setting, []byte(value), 0)
		if err != nil {
			return err
		}
	}

	return nil
}
