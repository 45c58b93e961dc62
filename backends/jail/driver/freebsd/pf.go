package freebsd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/statefile"
)

// anchor is the pf anchor that Keel owns. The operator references it in /etc/pf.conf.
const anchor = "keel-ingress"

// redirects is the stored source of the anchor's rules.
type redirects struct {
	Links map[string]redirect `json:"links"`
	// Frontends are those of the cluster that bypass the proxy.
	Frontends []driver.Frontend `json:"frontends,omitempty"`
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

const (
	// localTag marks the host's own connections to a published port. All others have the anchor's name.
	localTag = "keel-local"
	// hairpinSource is what a jail sees as the client when it is redirected to itself. It
	// is the dummy address of RFC 7600, which only has to lead the replies through the host.
	hairpinSource = "192.0.0.8"
)

// rules returns the anchor in the syntax of pf.conf(5). It lets nobody in: the operator's filter
// rules decide who reaches a published port.
func (r redirects) rules() (text []byte) {
	text = frontendRules(r.Frontends)
	if len(r.Links) == 0 {
		return text
	}

	text = append(text, "no rdr inet from any to 127.0.0.0/8\n"...)

	for _, link := range slices.Sorted(maps.Keys(r.Links)) {
		for _, port := range r.Links[link].Ports {
			text = appendRedirect(text, port, r.Links[link])
		}
	}

	// pf translates a reply only as it leaves an interface, so those for the host take a turn through
	// lo0. net.pf.filter_local would do that too, but subjects all of the host's own traffic to rules
	// that were not written for it.
	return append(text, "pass out quick reply-to (lo0 127.0.0.1) inet tagged "+localTag+"\n"...)
}

func appendRedirect(text []byte, port apijail.Port, to redirect) []byte {
	jail := to.Address
	protocol := "inet proto " + port.Network()
	published := fmt.Sprintf("%s from any to %s port %d", protocol, cmp.Or(port.HostIP, "(self)"), port.HostPort)
	target := fmt.Sprintf("%s port %d", jail, port.ContainerPort)

	if port.HostIP == "" {
		// (self) includes the virtual IPs on the bridge, whose services may have the same port.
		text = fmt.Appendf(text, "no rdr %s from any to (%s) port %d\n", protocol, apijail.DefaultBridge, port.HostPort)
	}

	// The host accepts packets for the gateway on every interface.
	rule := "rdr"
	if port.HostIP != "" && port.HostIP == to.Gateway {
		rule = "rdr on " + to.Bridge
	}

	text = fmt.Appendf(text, "rdr on lo0 %s tag %s -> %s\n", published, localTag, target)
	text = fmt.Appendf(text, "%s %s tag %s -> %s\n", rule, published, anchor, target)

	return appendHairpin(text, port.Network(), netip.AddrPortFrom(jail, uint16(port.ContainerPort)))
}

// appendHairpin adds the rule for a jail that is redirected to itself, and would not reply through pf.
func appendHairpin(text []byte, protocol string, jail netip.AddrPort) []byte {
	return fmt.Appendf(text, "nat inet proto %s from %s to %[2]s port %d -> %s\n",
		protocol, jail.Addr(), jail.Port(), hairpinSource)
}

// fingerprint changes with the rules in the kernel, and with those that Keel would load.
func (r redirects) fingerprint(loaded string) string { return string(r.rules()) + loaded }

func (n network) redirectsFile() string { return n.Dir + "/ports.json" }

// readRedirects reports false if Keel has nothing in the anchor. pf is then not needed.
func (n network) readRedirects() (r redirects, exists bool, err error) {
	err = stateFormat().LoadFile(n.redirectsFile(), &r)
	if err != nil || r.Links == nil {
		r = redirects{Links: map[string]redirect{}}
	}

	switch {
	case statefile.IsMissing(err):
		return r, false, nil
	case statefile.IsCorrupt(err):
		return r, true, nil // every jail publishes its ports again
	default:
		return r, true, err
	}
}

// unlessNoPF ignores the errors of pfctl 14 and 15 for a kernel without pf.ko.
func unlessNoPF(err error) error {
	return unless(err, "/dev/pf: No such file or directory", "Failed to open netlink")
}

// anchorRules returns the anchor as pfctl prints it.
func (n network) anchorRules(ctx context.Context) (string, error) {
	out, err := n.query(ctx, pfctlPath, "-a", anchor, "-s", "nat")
	if err == nil {
		var filter string
		filter, err = n.query(ctx, pfctlPath, "-a", anchor, "-s", "rules")
		out += filter
	}

	// These are the errors for an anchor that nothing references or has loaded.
	return out, unless(
		unlessNoPF(err),
		"DIOCGETRULES: Invalid argument",
		"DIOCGETRULES: No such file",
		"Anchor does not exist",
	)
}

// anchorActive reports whether pf is enabled and evaluates the anchor.
func (n network) anchorActive(ctx context.Context) (bool, error) {
	info, err := n.query(ctx, pfctlPath, "-s", "info")
	if err != nil || !strings.Contains(info, "Status: Enabled") {
		return false, unlessNoPF(err)
	}

	main, err := n.query(ctx, pfctlPath, "-s", "nat")
	return strings.Contains(main, `rdr-anchor "`+anchor+`"`), err
}

// listPorts adds the published ports to a listing, if they are in effect.
func (n network) listPorts(ctx context.Context, net *driver.Net) error {
	r, exists, err := n.readRedirects()
	if !exists || err != nil {
		return err
	}

	loaded, err := n.anchorRules(ctx)
	if loaded == "" || err != nil {
		return err
	}

	net.FirewallModified = r.fingerprint(loaded) != r.Loaded
	if active, err := n.anchorActive(ctx); !active || net.FirewallModified {
		return err
	}

	net.Ports = map[string][]apijail.Port{}
	for link, to := range r.Links {
		if net.Links[link].Address.Addr() == to.Address {
			net.Ports[link] = to.Ports
		}
	}

	return nil
}

func (n network) Publish(ctx context.Context, l driver.Link, ports []apijail.Port) error {
	if len(ports) > 0 {
		active, err := n.anchorActive(ctx)
		if err != nil {
			return err
		}

		if !active {
			return fmt.Errorf("pf is disabled or lacks rdr-anchor %q, so the ports of %s cannot be published: "+
				"run keel jail-agent preflight", anchor, l.Jail)
		}
	}

	return n.updateAnchor(ctx, func(links map[string]redirect) {
		delete(links, l.Name)
		if len(ports) > 0 {
			links[l.Name] = newRedirect(l, ports)
		}
	})
}

func (r redirects) empty() bool { return len(r.Links) == 0 && len(r.Frontends) == 0 }

// updateAnchor changes the published ports.
func (n network) updateAnchor(ctx context.Context, change func(map[string]redirect)) error {
	return n.updateRedirects(ctx, func(r *redirects) { change(r.Links) })
}

// updateRedirects stores the changed redirects first, so that an interrupted load shows as drift.
func (n network) updateRedirects(ctx context.Context, change func(*redirects)) error {
	r, exists, err := n.readRedirects()
	before := maps.Clone(r.Links)
	change(&r)

	if err != nil || (!exists && r.empty()) {
		return err
	}

	r.Loaded = ""
	if err := saveState(ctx, n.redirectsFile(), r); err != nil {
		return err
	}

	// pfctl replaces the anchor in one transaction.
	_, err = n.Run.Run(ctx, command.Cmd{
		Argv:    []string{pfctlPath, "-a", anchor, "-f", "-"},
		Stdin:   r.rules(),
		Timeout: timeout,
	})
	if unlessNoPF(err) != nil {
		return fmt.Errorf("load pf anchor %s: %w", anchor, err)
	}

	// Best effort, as on Linux: the rules are in effect for all other clients.
	_ = n.endMisdirectedFlows(ctx, before, r.Links)

	if r.empty() {
		return os.Remove(n.redirectsFile())
	}

	loaded, err := n.anchorRules(ctx)
	if err != nil {
		return err
	}

	r.Loaded = r.fingerprint(loaded)

	return saveState(ctx, n.redirectsFile(), r)
}
