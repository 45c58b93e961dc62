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

// anchorState is the stored input for Keel's pf rules, such as the isolation policy and the published ports.
type anchorState struct {
	Links  map[string]redirect `json:"links"`
	Filter pf.Filter           `json:"filter,omitzero"`
	// Loaded is the fingerprint that was taken just after the rules were loaded. Comparing fingerprints detects changes
	// without parsing the output of pfctl, which differs between releases. Loaded is empty while a change is in
	// progress.
	Loaded string `json:"loaded"`
}

// A redirect holds the published ports of one link, and the jail's address to which they are forwarded.
type redirect struct {
	Address netip.Addr     `json:"address"`
	Ports   []apijail.Port `json:"ports"`

	// Bridge and Gateway are set if a port is published on the gateway's address. Such a port is private: it is only
	// redirected for packets from this bridge or from the host itself.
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

// localTag is the pf tag of the host's own connections to a published port. All other redirected connections are tagged
// with the anchor's name.
const localTag = "keel-local"

// rules returns the anchor in the syntax of pf.conf(5). The rules redirect published ports but do not pass traffic from
// other machines, so the operator's filter rules decide who can reach those ports.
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

	// Exclude the virtual IPs. They are part of (self), and a service may use the same port number as a published port.
	if services := s.Filter.Cluster.Services; services.IsValid() {
		text = fmt.Appendf(text, "no rdr inet from any to %s\n", services)
	}

	for _, link := range slices.Sorted(maps.Keys(s.Links)) {
		for _, port := range s.Links[link].Ports {
			text = appendRedirect(text, port, s.Links[link])
		}
	}

	// pf translates a reply only when the reply leaves an interface, so replies to the host's own connections are
	// routed through lo0. The sysctl net.pf.filter_local would have the same effect, but it would subject all of the
	// host's own traffic to rules that were not written for it.
	return append(text, "pass out quick reply-to (lo0 127.0.0.1) inet tagged "+localTag+"\n"...)
}

func appendRedirect(text []byte, port apijail.Port, to redirect) []byte {
	jail := to.Address
	protocol := "inet proto " + port.Network()
	published := fmt.Sprintf("%s from any to %s port %d", protocol, cmp.Or(port.HostIP, "(self)"), port.HostPort)
	target := fmt.Sprintf("%s port %d", jail, port.ContainerPort)

	// The host accepts packets for the gateway's address on every interface, so limit this rule to the bridge.
	rule := "rdr"
	if port.HostIP != "" && port.HostIP == to.Gateway {
		rule = "rdr on " + to.Bridge
	}

	text = fmt.Appendf(text, "rdr on lo0 %s tag %s -> %s\n", published, localTag, target)
	text = fmt.Appendf(text, "%s %s tag %s -> %s\n", rule, published, pf.Anchor, target)

	return appendHairpin(text, port.Network(), netip.AddrPortFrom(jail, uint16(port.ContainerPort)))
}

// appendHairpin adds a NAT rule for connections from a jail that are redirected back to the same jail. The rule
// replaces the source address, because otherwise the jail would reply to itself directly, bypassing pf.
func appendHairpin(text []byte, protocol string, jail netip.AddrPort) []byte {
	return fmt.Appendf(text, "nat inet proto %s from %s to %[2]s port %d -> %s\n",
		protocol, jail.Addr(), jail.Port(), pf.HairpinSource)
}

// fingerprint returns one hash over the pf rules that s generates and loaded, the rules that the
// kernel currently has. Comparing it with a saved hash shows whether either has changed.
func (s anchorState) fingerprint(loaded string) string {
	return fmt.Sprintf("%x", sha256.Sum256(append(s.rules(), loaded...)))
}

func (s anchorState) isEmpty() bool { return len(s.Links) == 0 && reflect.ValueOf(s.Filter).IsZero() }

// equals compares the JSON forms of two states, so that an omitted empty map equals a nil map.
func (s anchorState) equals(other anchorState) bool {
	mine, _ := json.Marshal(s) // cannot fail for plain data
	its, _ := json.Marshal(other)

	return bytes.Equal(mine, its)
}
