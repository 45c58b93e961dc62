package conf

import (
	"cmp"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/lazy/regexp"
)

var keyfileAddress = regexp.MustCompile(`^ipv[46]\.address(es)?[0-9]*$`)

// ParseKeyfile parses a NetworkManager connection in the format of nm-settings-keyfile(5). The source argument is the
// file name to use in messages.
//
// The profile's Families is empty if NetworkManager does not activate the connection automatically, if the connection
// is a port of a bond or bridge, or if a spec cannot describe its type (a VPN, for example).
func ParseKeyfile(source, text string) (p Profile, err error) {
	withoutComment := func(line string) string {
		if strings.HasPrefix(line, "#") {
			return ""
		}

		return line
	}

	values := map[string]string{}
	for s := range sections(stripped(text, withoutComment)) {
		if s.key != "" && !s.assigned {
			return p, syntaxError(s.line, "expected KEY=VALUE")
		}

		values[strings.TrimPrefix(s.section, "802-3-")+"."+s.key] = s.value
	}

	kind := strings.TrimPrefix(values["connection.type"], "802-3-")
	if kind == "" {
		return p, errors.New("has no connection type")
	}

	p = Profile{
		ID:   values["connection.id"],
		Name: values["connection.interface-name"],
		MAC:  values["ethernet.mac-address"],
	}

	p.Priority, _ = strconv.Atoi(values["connection.autoconnect-priority"]) // a missing priority is 0

	isInterface := slices.Contains([]string{"ethernet", "wifi", "802-11-wireless", "bond", "bridge", "vlan"}, kind)
	isPort := cmp.Or(values["connection.master"], values["connection.controller"]) != ""
	automatic := normalizeBool(cmp.Or(values["connection.autoconnect"], "true")) == "yes"

	if !isInterface || isPort || !automatic {
		return p, nil
	}

	for _, section := range []string{"ipv6", "ipv4"} {
		if i := keyfileFamily(source, section, values); i.Method != "" {
			p.Families = append(p.Families, i)
		}

		for word := range strings.SplitSeq(values[section+".dns"], ";") {
			if server, err := netip.ParseAddr(word); err == nil {
				p.Nameservers = append(p.Nameservers, server)
			}
		}
	}

	return p, nil
}

// keyfileFamily returns the configuration in one section of a keyfile, "ipv4" or "ipv6". The result's Method is empty
// if the family is disabled or link-local only.
func keyfileFamily(source, section string, values map[string]string) Interface {
	i := Interface{Name: values["connection.id"], Family: "inet", Start: "auto", Source: source}
	methods := map[string]string{"auto": "dhcp", "manual": "static", "disabled": ""}

	if section == "ipv6" {
		i.Family = "inet6"
		i.NoSLAAC = true // the manual method ignores router advertisements

		methods = map[string]string{
			"auto":       "auto",
			"ignore":     "auto",
			"manual":     "static",
			"disabled":   "",
			"link-local": "",
		}
	}

	method := cmp.Or(values[section+".method"], "auto")
	if known, ok := methods[method]; ok {
		method = known
	}

	network := Network{gateways: Words(values[section+".gateway"])}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if strings.HasPrefix(key, section) && keyfileAddress.MatchString(key) {
			address, gateway, _ := strings.Cut(strings.TrimSuffix(values[key], ";"), ",")
			network.addresses = append(network.addresses, address)
			network.gateways = append(network.gateways, gateway)
		}
	}

	if method == "" {
		return i
	}

	network.setAddress(&i)
	network.setGateway(&i)

	if (method == "static") != i.Address.IsValid() {
		i.problem("must have a static address if the method is manual, and none otherwise")
	}

	i.Method = method
	return i
}
