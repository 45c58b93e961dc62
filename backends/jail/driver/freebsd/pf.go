package freebsd

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/freebsd/pf"
)

// anchorState is the stored source of the anchor's rules.
type anchorState struct {
	Links  map[string]redirect `json:"links"`
	Filter pf.Filter           `json:"filter,omitzero"`
	// Loaded is the fingerprint after the rules were loaded. Comparing with it avoids parsing
	// what pfctl prints, which differs between releases. It is empty while a change is in progress.
	Loaded string `json:"loaded"`
}

type redirect struct {
	Address netip.Addr     `json:"address"`
	Ports   []apijail.Port `json:"ports"`

	// Bridge and Gateway are set if a port is published on the gateway, which makes it private.
	Bridge  string `json:"bridge,omitempty"`
	Gateway string `json:"gateway,omitempty"`
}

func newRedirect(l driver.Link, ports []apijail.Port) redirect {
	r := redirect{Address: l.Address.Addr(), Ports: ports}

	gateway := l.Gateway.Addr().String()
	if slices.ContainsFunc(ports, func(p apijail.Port) bool { return p.HostIP == gateway }) {
		r.Bridge = l.Bridge
		r.Gateway = gateway
	}

	return r
}

// localTag marks the host's own connections to a published port. All others have the anchor's name.
const localTag = "keel-local"

// rules returns the anchor in the syntax of pf.conf(5). It lets no stranger in: the operator's filter
// rules decide who reaches a published port.
func (s anchorState) rules() []byte {
	filter := s.Filter.Compile()
	text := append([]byte(filter.Head), frontendRules(s.Filter.Cluster)...)

	if len(s.Links) > 0 {
		text = s.appendPorts(text)
	}

	return append(text, filter.Tail...)
}

func (s anchorState) appendPorts(text []byte) []byte {
	text = append(text, "no rdr inet from any to 127.0.0.0/8\n"...)

	// (self) includes the virtual IPs, whose services may have the same port.
	if services := s.Filter.Cluster.Services; services.IsValid() {
		text = fmt.Appendf(text, "no rdr inet from any to %s\n", services)
	}

	for _, link := range slices.Sorted(maps.Keys(s.Links)) {
		for _, port := range s.Links[link].Ports {
			text = appendRedirect(text, port, s.Links[link])
		}
	}

	// pf translates a reply only as it leaves an interface, so those for the host take a detour through
	// lo0. net.pf.filter_local would do that too, but subjects all of the host's own traffic to rules
	// that were not written for it.
	return append(text, "pass out quick reply-to (lo0 127.0.0.1) inet tagged "+localTag+"\n"...)
}

func appendRedirect(text []byte, port apijail.Port, to redirect) []byte {
	jail := to.Address
	protocol := "inet proto " + port.Network()
	published := fmt.Sprintf("%s from any to %s port %d", protocol, cmp.Or(port.HostIP, "(self)"), port.HostPort)
	target := fmt.Sprintf("%s port %d", jail, port.ContainerPort)

	// The host accepts packets for the gateway on every interface.
	rule := "rdr"
	if port.HostIP != "" && port.HostIP == to.Gateway {
		rule = "rdr on " + to.Bridge
	}

	text = fmt.Appendf(text, "rdr on lo0 %s tag %s -> %s\n", published, localTag, target)
	text = fmt.Appendf(text, "%s %s tag %s -> %s\n", rule, published, pf.Anchor, target)

	return appendHairpin(text, port.Network(), netip.AddrPortFrom(jail, uint16(port.ContainerPort)))
}

// appendHairpin adds the rule for a jail that is redirected to itself, and would not reply through pf.
func appendHairpin(text []byte, protocol string, jail netip.AddrPort) []byte {
	return fmt.Appendf(text, "nat inet proto %s from %s to %[2]s port %d -> %s\n",
		protocol, jail.Addr(), jail.Port(), pf.HairpinSource)
}

// fingerprint changes with the rules in the kernel, and with those that Keel would load.
func (s anchorState) fingerprint(loaded string) string {
	return fmt.Sprintf("%x", sha256.Sum256(append(s.rules(), loaded...)))
}

func (s anchorState) isEmpty() bool { return len(s.Links) == 0 && reflect.ValueOf(s.Filter).IsZero() }

// equals compares what would be stored, where an empty map is the same as none.
func (s anchorState) equals(other anchorState) bool {
	mine, _ := json.Marshal(s) // plain data
	its, _ := json.Marshal(other)

	return bytes.Equal(mine, its)
}
