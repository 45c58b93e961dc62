package conf

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"
)

// A Profile is the configuration of one device in netplan or NetworkManager.
type Profile struct {
	// ID is the name of the profile. Name, Pattern and MAC select the interface, by exact name, by glob pattern and by
	// MAC address. Each of the three is "" if the profile does not use that selector.
	ID      string
	Name    string
	Pattern string
	MAC     string
	// Priority is NetworkManager's autoconnect-priority. If several profiles match an interface, the one with the
	// highest priority applies.
	Priority    int
	Nameservers []netip.Addr
	// Families has an entry for each configured address family. The Name of each entry is the profile's ID, which the
	// caller replaces with the name of the matching interface.
	Families []Interface
}

// Netplan is the merged content of netplan's files.
type Netplan struct {
	merged  map[string]any
	sources map[string]string // by device ID, the last file that mentions the device
}

// netplanKeys lists the keys that netplan 1.1 accepts in a device, for all of netplanDeviceTypes together.
const netplanKeys = `accept-ra access-points activation-mode addresses auth critical delay-virtual-functions-rebind
dhcp-identifier dhcp4 dhcp4-overrides dhcp6 dhcp6-overrides embedded-switch-mode emit-lldp gateway4 gateway6
generic-receive-offload generic-segmentation-offload hairpin id ignore-carrier infiniband-mode interfaces
ipv6-address-generation ipv6-address-token ipv6-mtu ipv6-privacy large-receive-offload link link-local macaddress match mtu
nameservers neigh-suppress networkmanager openvswitch optional optional-addresses parameters port-mac-learning ra-overrides
receive-checksum-offload regulatory-domain renderer routes routing-policy set-name tcp-segmentation-offload
tcp6-segmentation-offload transmit-checksum-offload virtual-function-count wakeonlan wakeonwlan`

func netplanDeviceTypes() []string {
	return []string{"ethernets", "wifis", "bonds", "bridges", "vlans"}
}

// Add merges one netplan file into n: mappings are merged, lists are appended, and scalars are replaced. The source
// argument is the file name to use in later messages. An error never quotes a value from the file, because the file may
// contain passwords.
func (n *Netplan) Add(source, text string) error {
	var file map[string]map[string]any
	if yaml.Unmarshal([]byte(text), &file) != nil {
		return errors.New("is not valid YAML with a mapping under network")
	}

	network := file["network"]
	delete(file, "network")

	if len(file) > 0 {
		return errors.New(`has settings outside "network:", which netplan rejects: indent them below "network:", or remove them`)
	}

	if n.merged == nil {
		n.merged = map[string]any{}
		n.sources = map[string]string{}
	}

	others := strings.Fields("version renderer tunnels vrfs modems nm-devices dummy-devices virtual-ethernets openvswitch")
	for key, value := range network {
		if !slices.Contains(netplanDeviceTypes(), key) && !slices.Contains(others, key) {
			return fmt.Errorf("has the key network.%s, which netplan rejects", key)
		}

		devices, _ := value.(map[string]any)
		for id := range devices {
			n.sources[id] = source
		}
	}

	mergeYAML(n.merged, network)
	return nil
}

func mergeYAML(into, from map[string]any) {
	for key, value := range from {
		earlierMap, wasMap := into[key].(map[string]any)
		laterMap, isMap := value.(map[string]any)
		earlierList, wasList := into[key].([]any)
		laterList, isList := value.([]any)

		switch {
		case wasMap && isMap:
			mergeYAML(earlierMap, laterMap)
		case wasList && isList:
			into[key] = append(earlierList, laterList...)
		default:
			into[key] = value
		}
	}
}

// Profiles returns a profile for each Ethernet, Wi-Fi, bond, bridge and VLAN device. An error means that a device is
// invalid, which makes netplan reject the whole configuration.
func (n *Netplan) Profiles() (all []Profile, err error) {
	members := n.members()

	for _, kind := range netplanDeviceTypes() {
		devices, _ := n.merged[kind].(map[string]any)
		for _, id := range slices.Sorted(maps.Keys(devices)) {
			if id == "renderer" {
				continue
			}

			device, err := decodeNetplanDevice(devices[id])
			if err != nil {
				return nil, fmt.Errorf("%s: %s %w", n.sources[id], id, err)
			}

			all = append(all, device.profile(id, n.sources[id], members[id]))
		}
	}

	return all, nil
}

// members returns the devices that are ports of a bond or bridge.
func (n *Netplan) members() map[string]bool {
	members := map[string]bool{}
	for _, kind := range []string{"bonds", "bridges"} {
		devices, _ := n.merged[kind].(map[string]any)
		for _, value := range devices {
			device, _ := decodeNetplanDevice(value) // Profiles reports the error
			for _, id := range device.Interfaces {
				members[id] = true
			}
		}
	}

	return members
}

type netplanDevice struct {
	Match          map[string]string `yaml:"match"`
	SetName        string            `yaml:"set-name"`
	ActivationMode string            `yaml:"activation-mode"`
	DHCP4          bool              `yaml:"dhcp4"`
	DHCP6          bool              `yaml:"dhcp6"`
	AcceptRA       *bool             `yaml:"accept-ra"`
	LinkLocal      *[]string         `yaml:"link-local"`
	Addresses      []any             `yaml:"addresses"` // each is a prefix, or a mapping from a prefix to options
	Gateway4       string            `yaml:"gateway4"`
	Gateway6       string            `yaml:"gateway6"`
	Interfaces     []string          `yaml:"interfaces"`
	Routes         []netplanRoute    `yaml:"routes"`
	Nameservers    struct {
		Addresses []netip.Addr `yaml:"addresses"`
	} `yaml:"nameservers"`
}

type netplanRoute struct {
	To    string `yaml:"to"`
	Via   string `yaml:"via"`
	Table int    `yaml:"table"`
}

func decodeNetplanDevice(value any) (d netplanDevice, err error) {
	keys, _ := value.(map[string]any)
	for key := range keys {
		if !slices.Contains(strings.Fields(netplanKeys), key) {
			return d, fmt.Errorf("has the key %s, which netplan rejects", key)
		}
	}

	text, err := yaml.Marshal(value)
	if err != nil || yaml.Unmarshal(text, &d) != nil {
		return d, errors.New("has a value of the wrong type")
	}

	for _, address := range d.prefixes() {
		if _, err := netip.ParsePrefix(address); err != nil {
			return d, errors.New("has an invalid address, or one without a prefix length")
		}
	}

	for _, gateway := range d.gateways() {
		if _, err := netip.ParseAddr(gateway); err != nil {
			return d, errors.New("has an invalid gateway")
		}
	}

	return d, nil
}

func (d netplanDevice) prefixes() (all []string) {
	for _, item := range d.Addresses {
		withOptions, ok := item.(map[string]any)
		if ok {
			all = slices.AppendSeq(all, maps.Keys(withOptions))
		} else {
			all = append(all, fmt.Sprint(item))
		}
	}

	return all
}

func (d netplanDevice) gateways() []string {
	const mainTable = 254

	all := []string{d.Gateway4, d.Gateway6}
	for _, route := range d.Routes {
		isDefault := route.To == "default" || strings.HasSuffix(route.To, "/0")
		inMainTable := route.Table == 0 || route.Table == mainTable
		if isDefault && inMainTable {
			all = append(all, route.Via)
		}
	}

	return slices.DeleteFunc(all, func(gateway string) bool { return gateway == "" })
}

// profile converts the device to a Profile. It builds the Network that netplan would render for systemd-networkd, and
// evaluates that Network. Pass true for member if the device is a port of a bond or bridge.
func (d netplanDevice) profile(id, source string, member bool) Profile {
	network := Network{dhcp: "no", member: member, addresses: d.prefixes(), gateways: d.gateways()}

	switch {
	case d.DHCP4 && d.DHCP6:
		network.dhcp = "yes"
	case d.DHCP4:
		network.dhcp = "ipv4"
	case d.DHCP6:
		network.dhcp = "ipv6"
	}

	if d.AcceptRA != nil {
		network.acceptRA = normalizeBool(fmt.Sprint(*d.AcceptRA))
	}
	if d.LinkLocal != nil && !slices.Contains(*d.LinkLocal, "ipv6") {
		network.linkLocal = "no"
	}

	p := Profile{
		ID:          id,
		Name:        d.SetName,
		Pattern:     d.Match["name"],
		MAC:         d.Match["macaddress"],
		Nameservers: d.Nameservers.Addresses,
		Families:    network.Interfaces(source, id),
	}

	if d.Match == nil {
		p.Name = id
	}

	for i := range p.Families {
		if d.ActivationMode != "" {
			p.Families[i].problem("is not brought up at boot, because of activation-mode")
		} else if d.Match["driver"] != "" && p.Name == "" {
			p.Families[i].problem("is selected by its driver, which keel does not evaluate")
		}
	}

	return p
}

// Matches reports whether the profile applies to the interface with the given name and MAC address.
func (p Profile) Matches(name, mac string) bool {
	if p.MAC != "" && !strings.EqualFold(p.MAC, mac) {
		return false
	}
	if p.Name != "" {
		return p.Name == name
	}

	return p.Pattern == "" || globMatch(p.Pattern, name)
}
