package freebsd

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// ifconfig runs on the host, or in a jail.
func (h *fakeHost) ifconfig(vnet string, args ...string) response {
	if args[0] == "-a" {
		return response{out: h.interfaces(h.ifaces, "")}
	}
	if len(args) == 4 && args[1] == "create" && args[2] == "description" {
		return h.newInterface(args[0], args[3])
	}
	if vnet != "" && args[0] == "lo0" {
		return response{}
	}
	i := h.iface(vnet, args[0])
	if i == nil {
		return fails("ifconfig: interface %s does not exist", args[0])
	}
	if len(args) == 1 {
		return response{out: h.interfaces([]*fakeIface{i}, vnet)}
	}
	if args[1] == "addr" {
		return h.bridgeTable(i)
	}
	for args = args[1:]; len(args) > 0; args = args[1:] {
		word := args[0]
		if word == "up" {
			i.up = true
			continue
		}
		if word == "destroy" {
			h.ifaces = slices.DeleteFunc(h.ifaces, func(other *fakeIface) bool { return other == i || other == i.pair })
			for _, bridge := range h.ifaces {
				bridge.members = slices.DeleteFunc(bridge.members, func(m string) bool { return m == i.name })
			}
			break
		}
		args = args[1:]
		value := args[0]
		switch word {
		case "name":
			if len(value) > 15 {
				return fails("ifconfig: ioctl SIOCSIFNAME (set name): File name too long")
			}
			if h.iface("", value) != nil {
				return fails("ifconfig: ioctl SIOCSIFNAME (set name): File exists")
			}
			i.name = value
		case "description":
			i.description = value
		case "group":
			i.group = value
		case "ether":
			i.ether = value
		case "vnet":
			if _, ok := h.jails[value]; !ok {
				return fails("ifconfig: jail \"%s\" not found", value)
			}
			i.vnet = value
		case "addm":
			if h.iface("", value) == nil {
				return fails("ifconfig: BRDGADD %s: No such file or directory", value)
			}
			i.members = append(i.members, value)
			h.iface("", value).flags = map[string]bool{"LEARNING": true, "DISCOVER": true}
		case "private":
			h.iface("", value).flags["PRIVATE"] = true
		case "-learn":
			delete(h.iface("", value).flags, "LEARNING")
		case "-discover":
			delete(h.iface("", value).flags, "DISCOVER")
		case "static":
			args = args[1:]
			h.iface("", value).static = args[0]
		case "inet":
			if slices.Contains(args, "-alias") {
				i.inet = slices.DeleteFunc(i.inet, func(p string) bool { return strings.HasPrefix(p, value+"/") })
				return response{}
			}
			if _, err := netip.ParsePrefix(value); err != nil {
				return fails("ifconfig: ERROR: setting interface address without mask is no longer supported.")
			}
			if len(args) > 1 && args[1] == "alias" {
				args = args[1:]
			} else {
				i.inet = nil
				i.router = "" // routes go with their address
			}
			i.inet = append(i.inet, value)
		default:
			return fails("ifconfig: %s: bad value", word)
		}
	}
	return response{}
}

func (h *fakeHost) iface(vnet, name string) *fakeIface {
	for _, i := range h.ifaces {
		if i.name == name && i.vnet == vnet {
			return i
		}
	}
	return nil
}

func (h *fakeHost) newInterface(kind, description string) response {
	for n := 0; ; n++ {
		name := fmt.Sprintf("%s%d", kind, n)
		taken := func(i *fakeIface) bool { return i.name == name || i.name == name+"a" || i.name == name+"b" }
		if slices.ContainsFunc(h.ifaces, taken) {
			continue
		}
		i := &fakeIface{name: name, kind: kind, description: description, ether: fmt.Sprintf("58:9c:fc:00:00:%02x", n)}
		if kind == "epair" {
			i.name += "a"
			i.pair = &fakeIface{name: name + "b", kind: kind, ether: fmt.Sprintf("58:9c:fc:00:01:%02x", n), pair: i}
			h.ifaces = append(h.ifaces, i.pair)
		}
		h.ifaces = append(h.ifaces, i)
		return response{out: i.name + "\n"}
	}
}

// route runs route(8) in a jail.
func (h *fakeHost) route(jail string, args ...string) response {
	at := slices.IndexFunc(h.ifaces, func(i *fakeIface) bool { return i.vnet == jail })
	if at < 0 {
		return fails("route: message indicates error: Network is unreachable")
	}
	i := h.ifaces[at]

	switch {
	case args[0] == "add" && len(i.inet) == 0:
		return fails("route: message indicates error: Network is unreachable")
	case args[0] == "add" && args[1] == "-host":
	case args[0] == "add" && i.router != "":
		return fails("route: message indicates error: File exists")
	case args[0] == "add":
		i.router = args[2]
	case i.router == "":
		return fails("route: route has not been found")
	case args[0] == "delete":
		i.router = ""
	default:
		return response{out: "   route to: 0.0.0.0\n    gateway: " + i.router + "\n        fib: 0\n"}
	}

	return response{}
}

// neighbours runs arp(8).
func (h *fakeHost) neighbours(args ...string) (r response) {
	switch args[0] {
	case "-S":
		h.arp[args[1]] = args[2]
	case "-d":
		delete(h.arp, args[1])
	default:
		for address, mac := range h.arp {
			r.out += fmt.Sprintf("? (%s) at %s on %s permanent [bridge]\n", address, mac, args[1])
		}
	}

	return r
}

func (h *fakeHost) bridgeTable(bridge *fakeIface) (r response) {
	for _, member := range bridge.members {
		if mac := h.iface("", member).static; mac != "" {
			r.out += fmt.Sprintf("%s Vlan0 %s 0 flags=1<STATIC>\n", mac, member)
		}
	}

	return r
}

// interfaces prints those of the host, or of a jail.
func (h *fakeHost) interfaces(list []*fakeIface, vnet string) string {
	var b strings.Builder
	for _, i := range list {
		if i.vnet != vnet {
			continue
		}
		flags := "8802<BROADCAST,SIMPLEX,MULTICAST>"
		if i.up {
			flags = "1008843<UP,BROADCAST,RUNNING,SIMPLEX,MULTICAST,LOWER_UP>"
		}
		fmt.Fprintf(&b, "%s: flags=%s metric 0 mtu 1500\n", i.name, flags)
		if i.description != "" {
			fmt.Fprintf(&b, "\tdescription: %s\n", i.description)
		}
		fmt.Fprintf(&b, "\toptions=0\n\tether %s\n", i.ether)
		for _, address := range i.inet {
			p := netip.MustParsePrefix(address)
			fmt.Fprintf(&b, "\tinet %s netmask 0x%08x broadcast 0.0.0.0\n", p.Addr(), ^uint32(0)<<(32-p.Bits()))
		}
		for _, member := range i.members {
			fmt.Fprintf(&b, "\tmember: %s flags=143<%s>\n", member, strings.Join(slices.Sorted(maps.Keys(h.iface("", member).flags)), ","))
			b.WriteString("\t        port 8 priority 128 path cost 2000 vlan protocol 802.1q\n")
		}
		if i.kind != "" {
			fmt.Fprintf(&b, "\tgroups: %s %s\n", i.kind, i.group)
		}
		b.WriteString("\tnd6 options=9<PERFORMNUD,IFDISABLED>\n")
	}
	return b.String()
}
