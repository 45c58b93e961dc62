package linux

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"strings"
)

// isConnectedTo reports whether the network namespace of a process has an established or connecting TCP socket to the
// given IPv4 address.
func isConnectedTo(pid int, peer netip.Addr) (bool, error) {
	table, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/tcp", pid))
	if err != nil {
		return false, err
	}

	// The kernel prints the four bytes of an address as a number in the byte order of the host.
	prefix := fmt.Sprintf("%08X:", binary.NativeEndian.Uint32(peer.AsSlice()))

	const (
		remoteColumn = 2
		stateColumn  = 3

		established = "01"
		connecting  = "02"
	)

	for line := range strings.Lines(string(table)) {
		columns := strings.Fields(line)
		if len(columns) <= stateColumn || !strings.HasPrefix(columns[remoteColumn], prefix) {
			continue
		}

		if state := columns[stateColumn]; state == established || state == connecting {
			return true, nil
		}
	}

	return false, nil
}

// availableMemory returns the bytes that new processes can use without swapping (MemAvailable in /proc/meminfo).
func availableMemory() (int64, error) {
	kibibytes, err := readCounter("/proc/meminfo", "MemAvailable:")
	if err == nil && kibibytes == 0 {
		return 0, fmt.Errorf("read /proc/meminfo: %w", os.ErrNotExist)
	}

	return kibibytes << 10, err
}
