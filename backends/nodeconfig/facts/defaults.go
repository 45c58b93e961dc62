package facts

import (
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/host"
)

const (
	// maxTable is the maximum size of the kernel's address tables in /proc, in bytes.
	maxTable = 16 << 20

	internalIP = "InternalIP"
)

// AddHostDefaults reads the host name, the addresses and the capacity from the host, if neither a Node object nor a
// facts file has provided them.
func (f *Facts) AddHostDefaults(files *host.View) {
	unknown := func(fact string) bool { return f.reason(fact) != "" }
	if f.Node.Hostname == "" && unknown("Node.Hostname") {
		f.Node.Hostname = hostname(files)
	}

	list := addresses(files)
	if len(f.Node.Addresses) == 0 && unknown("Node.Addresses") && len(list) > 0 {
		for _, a := range list {
			f.Node.Addresses = append(f.Node.Addresses, Address{internalIP, a.String()})
		}

		// With several addresses, it is unclear which one is the InternalIP, so that fact remains unknown.
		if f.Node.InternalIP == "" && unknown("Node.InternalIP") && len(list) == 1 {
			f.Node.InternalIP = list[0].String()
		}
	}

	if len(f.Node.Capacity) == 0 && unknown("Node.Capacity") {
		f.Node.Capacity = capacity(files)
	}
}

// hostname returns the host's name, or "" if it is unknown. It uses the kernel's host name if this process shares the
// UTS namespace of the host's PID 1. Otherwise, as in a container or an offline root, it reads /etc/hostname.
func hostname(files *host.View) string {
	ownNamespace, ownErr := files.Readlink("/proc/self/ns/uts")
	hostNamespace, hostErr := files.Readlink("/proc/1/ns/uts")

	name := ""
	if ownErr == nil && hostErr == nil && ownNamespace == hostNamespace {
		name = oneWord(files, "/proc/sys/kernel/hostname")
	}
	if name == "" || name == "(none)" {
		name = oneWord(files, "/etc/hostname")
	}
	if strings.Contains(name, "?") { // a systemd placeholder
		return ""
	}

	return name
}

// oneWord returns the content of a file if that is a single word, and otherwise "".
func oneWord(files *host.View, path string) string {
	data, err := files.Read(path, maxKernel)
	text := strings.Trim(string(data), " \t\r\n")
	if err != nil || host.ValidateLine(text) != nil || strings.ContainsAny(text, " #") {
		return ""
	}

	return text
}

// capacity returns the number of online processors and the amount of memory, in the kubelet's format. It returns nil if
// either is unknown.
func capacity(files *host.View) map[string]string {
	online, err := files.Read("/sys/devices/system/cpu/online", maxKernel)
	cpus, ok := count(strings.TrimSpace(string(online)))
	if err != nil || !ok {
		return nil
	}

	data, err := files.Read("/proc/meminfo", maxMeminfo)
	if err != nil {
		return nil
	}

	for line := range strings.Lines(string(data)) {
		var kib uint64
		if n, _ := fmt.Sscanf(line, "MemTotal: %d kB", &kib); n == 1 {
			return map[string]string{"cpu": strconv.Itoa(cpus), "memory": strconv.FormatUint(kib, 10) + "Ki"}
		}
	}

	return nil
}

// count returns the number of CPUs in a list such as 0-3,6.
func count(list string) (n int, ok bool) {
	for part := range strings.SplitSeq(list, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}

		first, firstErr := strconv.ParseUint(from, 10, 16)
		last, lastErr := strconv.ParseUint(to, 10, 16)
		if firstErr != nil || lastErr != nil || last < first {
			return 0, false
		}

		n += int(last-first) + 1
	}

	return n, true
}

// addresses returns the global addresses in the network namespace of PID 1, IPv4 first.
func addresses(files *host.View) (list []netip.Addr) {
	trie, err := files.Read("/proc/1/net/fib_trie", maxTable)
	if err != nil {
		return nil
	}

	last := netip.Addr{}
	for line := range strings.Lines(string(trie)) {
		words := strings.Fields(line)
		isNew := last.IsValid() && !last.IsLoopback() && !slices.Contains(list, last)

		switch {
		case len(words) == 2 && words[0] == "|--":
			last, _ = netip.ParseAddr(words[1])
		case slices.Equal(words, []string{"/32", "host", "LOCAL"}) && isNew:
			list = append(list, last)
		}
	}

	six, _ := files.Read("/proc/1/net/if_inet6", maxTable) // missing without IPv6
	for line := range strings.Lines(string(six)) {
		words := strings.Fields(line)
		if len(words) != 6 || words[3] != "00" { // link-local or loopback
			continue
		}

		if bytes, err := hex.DecodeString(words[0]); err == nil && len(bytes) == 16 {
			list = append(list, netip.AddrFrom16([16]byte(bytes)))
		}
	}

	slices.SortFunc(list, netip.Addr.Compare)
	return list
}
