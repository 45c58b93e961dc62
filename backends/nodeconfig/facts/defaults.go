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
	// maxTable is the maximum size of the address tables in bytes.
	maxTable = 16 << 20

	internalIP = "InternalIP"
)

// AddHostDefaults derives the name, addresses and capacity from the host if neither a
// Node nor a file provides them.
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

		// Several addresses would be ambiguous.
		if f.Node.InternalIP == "" && unknown("Node.InternalIP") && len(list) == 1 {
			f.Node.InternalIP = list[0].String()
		}
	}

	if len(f.Node.Capacity) == 0 && unknown("Node.Capacity") {
		f.Node.Capacity = capacity(files)
	}
}

// hostname returns the kernel's host name, or /etc/hostname in a container or an offline
// root.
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

// oneWord returns the text of a file that contains a single word, or "".
func oneWord(files *host.View, path string) string {
	data, err := files.Read(path, maxKernel)
	text := strings.Trim(string(data), " \t\r\n")
	if err != nil || host.ValidateLine(text) != nil || strings.ContainsAny(text, " #") {
		return ""
	}

	return text
}

// capacity returns the number of online processors and the memory in the kubelet's
// format, or nil if one of them is unknown.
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

// count returns how many numbers a list such as 0-3,6 has.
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
