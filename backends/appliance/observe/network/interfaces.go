// Package network reads the interfaces, name servers and WireGuard configuration of a host.
package network

import (
	"context"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// ContainerMarker exists in a container whose host manages the network.
const ContainerMarker = "/var/lib/turnkey-info/inithooks.service/lxc"

// ReadManagedBy reads whether the host of a container configures the network.
func ReadManagedBy(_ context.Context, h observe.Host) []observe.Reading {
	at := []string{"network", "managed_by"}
	uplinks, problem := configuredInterfaces(h)
	if len(uplinks) == 0 {
		return []observe.Reading{observe.Unreadable(problem, at...)}
	}

	inContainer, problem := h.Exists(ContainerMarker)
	if problem != nil {
		return []observe.Reading{observe.Unreadable(problem, at...)}
	}
	if inContainer {
		return []observe.Reading{observe.Found("host", h.DisplayPath(ContainerMarker), at...)}
	}

	return []observe.Reading{observe.Found("file", uplinks[0].Source, at...)}
}

// ReadInterfaces reads the network interfaces that ifupdown or systemd-networkd
// configures.
func ReadInterfaces(ctx context.Context, h observe.Host) []observe.Reading {
	at := []string{"network", "interfaces"}
	uplinks, problem := configuredInterfaces(h)
	var all []observe.Reading

	if problem != nil {
		all = append(all, observe.Unreadable(problem, at...))
	}

	for _, i := range uplinks {
		all = append(all, interfaceReadings(ctx, h, i)...)
	}

	if problem != nil && problem.Kind != drift.Absent {
		return all
	}

	for _, name := range h.Spec.Keys(at...) {
		for _, family := range []string{"ipv6", "ipv4"} {
			method := drift.Path{"network", "interfaces", name, family, "method"}
			configured := func(r observe.Reading) bool {
				return r.Path.Covers(method) && (len(r.Path) > len(at) || len(uplinks) > 0)
			}

			if h.Spec.Text(method...) == "none" && !slices.ContainsFunc(all, configured) {
				all = append(all, observe.Found("none", h.DisplayPath(interfacesFile), method...))
			}
		}
	}

	return all
}

// interfaceReadings returns the readings of one address family.
func interfaceReadings(ctx context.Context, h observe.Host, i conf.Interface) []observe.Reading {
	at := []string{"network", "interfaces"}
	if i.Name != "" {
		at = append(at, i.Name)
	}

	if i.Start == "hotplug" && h.Live {
		if exists, problem := h.Exists("/sys/class/net/" + i.Name); problem == nil && !exists {
			absent := observe.Unknownf(drift.Absent, "%s configures %s when it appears, and it is not present",
				i.Source, i.Name)
			return []observe.Reading{observe.Unreadable(absent, at...)}
		}
	}

	switch i.Family {
	case "inet":
		at = append(at, "ipv4")
	case "inet6":
		at = append(at, "ipv6")
	}

	if problem := undeclarable(i); problem != nil {
		return []observe.Reading{observe.Unreadable(problem, at...)}
	}

	field := func(name string, value any) observe.Reading {
		return observe.Found(value, i.Source, append(slices.Clone(at), name)...)
	}

	method := field("method", i.Method)
	if i.Family == "inet6" && i.Method == "dhcp" {
		method = dhcpOrAuto(ctx, h, i, method)
	}

	all := []observe.Reading{method}
	if i.Address.IsValid() {
		all = append(all, runningAddress(ctx, h, i, field("address", i.Address.String())))
	}
	if i.Gateway.IsValid() {
		all = append(all, runningGateway(ctx, h, i, field("gateway", i.Gateway.String())))
	}
	if i.Family == "inet6" && i.Method == "static" {
		all = append(all, field("slaac", !i.NoSLAAC))
	}

	return all
}

// undeclarable returns why no spec can describe an interface, or nil.
func undeclarable(i conf.Interface) *drift.Unknown {
	startsAtBoot := i.Start == "auto" || i.Start == "hotplug"

	switch {
	case i.Problem != "":
		return &drift.Unknown{Kind: drift.Unsupported, Reason: i.Problem}
	case !i.Supported():
		return observe.Unknownf(drift.Unsupported, "method %s in %s has no spec equivalent", i.Method, i.Source)
	case !startsAtBoot && i.Method != "manual":
		return observe.Unknownf(drift.Unsupported,
			"%s configures %s, but does not bring it up at boot: add the line auto %s",
			i.Source, i.Name, i.Name)
	}

	return nil
}

// dhcpOrAuto finds out what "inet6 dhcp" of interfaces(5) means: it is also written for
// SLAAC. A lease shows DHCPv6, an address from a router advertisement SLAAC.
func dhcpOrAuto(ctx context.Context, h observe.Host, i conf.Interface, method observe.Reading) observe.Reading {
	if !strings.HasPrefix(i.Source, h.DisplayPath("/etc/network/")) {
		return method // networkd distinguishes the two
	}

	const (
		dhcpcd   = "/var/lib/dhcpcd/*.lease6"
		dhclient = "/var/lib/dhcp/dhclient6*.leases"
	)
	for _, pattern := range []string{dhcpcd, dhclient} {
		names, problem := h.Glob(pattern)
		if problem != nil {
			return observe.Unreadable(problem, method.Path...)
		}

		for _, name := range names {
			parts := strings.Split(path.Base(name), ".")
			ofAllInterfaces := len(parts) == 2 && parts[0] == "dhclient6"
			applies := slices.Contains(parts, i.Name) || ofAllInterfaces

			info, err := h.Files.Stat(name)
			if err == nil && info.Size() > 0 && applies {
				method.Remark = h.DisplayPath(name) + " is a lease"
				return method
			}
		}
	}

	result := h.Query(ctx, "ip", "-6", "addr", "show")
	if address := advertised(result.Text, i.Name); address != "" {
		method.Value = "auto"
		method.Remark = result.Source + " shows " + address + ", from a router advertisement"
		return method
	}

	reason := result.Source + " lists no address from a router advertisement"
	if !result.OK() {
		reason = result.Problem.Reason
	}

	problem := observe.Unknownf(drift.Unsupported,
		"%s: inet6 dhcp of %s can mean DHCPv6 or SLAAC; %s; no lease in %s or %s",
		i.Source, i.Name, reason, h.DisplayPath(dhcpcd), h.DisplayPath(dhclient))
	return observe.Unreadable(problem, method.Path...)
}

// advertised returns a global address of an interface that SLAAC made, according to
// "ip addr show".
func advertised(text, name string) string {
	current := ""
	for line := range strings.Lines(text) {
		words := conf.Words(line)
		isIPv6 := len(words) > 3 && words[0] == "inet6"
		fromSLAAC := slices.Contains(words, "global") && slices.Contains(words, "mngtmpaddr")

		switch {
		case len(words) > 1 && line[0] != ' ':
			current, _, _ = strings.Cut(strings.TrimSuffix(words[1], ":"), "@")
		case current == name && isIPv6 && fromSLAAC:
			return words[1]
		}
	}

	return ""
}

// configuredInterfaces returns the interfaces in the host's configuration files. If it
// also returns a problem, the list may be incomplete.
func configuredInterfaces(h observe.Host) ([]conf.Interface, *drift.Unknown) {
	stanzas, problem := loadStanzas(h)
	if problem != nil {
		return nil, problem
	}

	if err := conf.CheckStanzas(stanzas); err != nil {
		return nil, observe.Unknownf(drift.Malformed, "%v", err)
	}

	uplinks := conf.Interfaces(stanzas)
	networkd, other := networkdInterfaces(h)
	if other == nil {
		other = checkOtherManagers(h, networkd)
	}

	ifup, problem := h.Exists("/sbin/ifup")
	onlyManager := len(networkd) == 0 && other == nil

	switch {
	case problem != nil:
		return nil, problem
	case len(uplinks) > 0 && (ifup || onlyManager):
		return uplinks, other
	case len(networkd) > 0 || other != nil:
		return networkd, other
	}

	if exists, _ := h.Exists(interfacesFile); !exists {
		return nil, &drift.Unknown{Kind: drift.Absent, Reason: h.DisplayPath(interfacesFile) + " not present"}
	}

	return nil, &drift.Unknown{
		Kind:   drift.Absent,
		Reason: h.DisplayPath(interfacesFile) + " has no interface stanza besides lo",
	}
}

// checkOtherManagers returns a problem if a program configures interfaces whose files Keel does
// not read.
func checkOtherManagers(h observe.Host, networkd []conf.Interface) *drift.Unknown {
	managers := []struct {
		name  string
		files string
	}{
		{"netplan", "/etc/netplan/*.yaml"},
		{"NetworkManager", "/etc/NetworkManager/system-connections/*"},
	}
	for _, manager := range managers {
		names, problem := h.Glob(manager.files)
		if problem != nil {
			return problem
		}

		rendered := func(i conf.Interface) bool { return strings.Contains(i.Source, "/run/systemd/network/") }
		if manager.name == "netplan" && slices.ContainsFunc(networkd, rendered) {
			continue // already rendered to networkd files
		}

		if len(names) > 0 {
			return observe.Unknownf(drift.Unsupported, "%s configures interfaces in %s, which keel does not read",
				manager.name, h.DisplayPath(names[0]))
		}
	}

	return nil
}
