package freebsd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/freebsd/pf"
)

// network implements driver.Network. A link is a pair of epair interfaces: NAMEa on the host, and NAMEb in the jail.
// The description of the host's end is a mark, which records how the jail's end should be configured. An interface
// without a mark does not belong to Keel.
//
// Root in a jail can reconfigure the jail's end at will, so the host never learns addresses from that end. Instead, the
// host has static entries for the jail's IP address and MAC, and the bridge forwards no frames from one jail to
// another. A jail has a /32 address, and reaches the other jails through the gateway.
type network struct{ *system }

// A mark is the description by which Keel recognizes its own interfaces:
//
//	keel NAME [JAIL MAC [ADDRESS]]
//
// An interface gets its mark when it is created, and is renamed later, so Keel also finds it after a crash in between.
// ADDRESS is added once the jail's end has that address.
type mark struct {
	name    string     // of the bridge, or of the link without the final a or b
	jail    string     // empty for a bridge
	mac     driver.MAC // of the jail's end
	address netip.Prefix
}

const owner = "keel"

func (m mark) String() string {
	text := owner + " " + m.name
	if m.jail != "" {
		text += " " + m.jail + " " + m.mac.String()
	}
	if m.address.IsValid() {
		text += " " + m.address.String()
	}

	return text
}

// parseMark parses the description of an interface. It returns false if the interface does not belong to Keel.
func parseMark(description string) (m mark, ok bool) {
	f := strings.Fields(description)
	if len(f) < 2 || f[0] != owner {
		return m, false
	}

	m.name = f[1]

	if len(f) > 3 {
		m.jail = f[2]
		m.mac = parseMAC(f[3])
	}

	if len(f) > 4 {
		m.address, _ = netip.ParsePrefix(f[4]) // treat an invalid address as missing
	}

	return m, true
}

// hostNet holds the host's interfaces as one run of ifconfig showed them.
type hostNet struct {
	all   map[string]*iface
	marks map[string]mark   // by the interface's current name
	on    map[string]string // the bridge of each member
}

func (n network) interfaces(ctx context.Context) (*hostNet, error) {
	out, err := n.query(ctx, ifconfigPath, "-a")
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}

	all, err := parseInterfaces(out)
	if err != nil {
		return nil, err
	}

	h := &hostNet{all: all, marks: map[string]mark{}, on: map[string]string{}}
	for name, i := range all {
		if m, ok := parseMark(i.description); ok {
			h.marks[name] = m
		}

		for member := range i.members {
			h.on[member] = name
		}
	}

	return h, nil
}

// marked returns the interface that Keel created for the named bridge or link, or nil, together with its parsed
// description. It searches the descriptions, because the interface may still have the name that the system assigned,
// such as epair0a.
func (h *hostNet) marked(name string) (*iface, mark) {
	for current, m := range h.marks {
		if m.name == name {
			return h.all[current], m
		}
	}

	return nil, mark{}
}

func (n network) List(ctx context.Context) (driver.Net, error) {
	h, err := n.interfaces(ctx)
	if err != nil {
		return driver.Net{}, err
	}

	net, err := h.describe()
	if err != nil {
		return driver.Net{}, err
	}

	if err := n.checkLinks(ctx, h, net.Links); err != nil {
		return driver.Net{}, err
	}

	err = firewall(n).list(ctx, &net)
	return net, err
}

// describe returns the bridges and links, as far as the host's interfaces show them.
func (h *hostNet) describe() (net driver.Net, err error) {
	net = driver.Net{
		Bridges: map[string][]netip.Prefix{},
		Host:    map[string][]netip.Prefix{},
		Links:   map[string]driver.Link{},
	}
	for name, i := range h.all {
		if name == driver.TunnelInterface {
			continue
		}

		addresses := net.Host
		if i.bridge && strings.HasPrefix(name, owner) {
			addresses = net.Bridges
		}

		addresses[name], err = i.prefixes()
		if err != nil {
			return driver.Net{}, err
		}

		m := h.marks[name]
		if m.jail == "" {
			continue
		}

		l := driver.Link{
			Name:    m.name,
			Jail:    m.jail,
			Bridge:  h.on[name],
			Address: m.address,
			MACs:    [2]driver.MAC{i.mac, m.mac},
		}

		if end := h.all[m.name+"b"]; end != nil { // the jail's end is on the host, so it has no address
			l.Address = netip.Prefix{}
			l.MACs[1] = end.mac
		}

		net.Links[m.name] = l
	}

	return net, nil
}

func (n network) Prune(ctx context.Context) error {
	h, err := n.interfaces(ctx)
	if err != nil {
		return err
	}

	net, err := h.describe()
	if err != nil {
		return err
	}

	stored, _, err := firewall(n).read()
	if err != nil {
		return err
	}

	for bridge := range net.Bridges {
		for _, gateway := range net.UnusedGateways(bridge) {
			if gateway.Masked() == stored.Filter.Cluster.Subnet {
				continue // other nodes use this address to test their path to this node
			}

			if err := n.set(ctx, bridge, "inet", gateway.Addr().String(), "-alias"); err != nil {
				return fmt.Errorf("remove gateway %s from %s: %w", gateway, bridge, err)
			}
		}
	}

	return firewall(n).update(ctx, func(s *anchorState) {
		maps.DeleteFunc(s.Links, func(name string, _ redirect) bool { return net.Links[name].Name == "" })
	})
}

// detachJail removes all links of a jail.
func (n network) detachJail(ctx context.Context, jail string) error {
	h, err := n.interfaces(ctx)
	if err != nil {
		return err
	}

	for _, m := range h.marks {
		if m.jail == jail {
			err = errors.Join(err, n.Detach(ctx, m.name))
		}
	}

	return err
}

func (n network) EnsureBridge(ctx context.Context, name string) error {
	if err := n.ensureBridge(ctx, name); err != nil {
		return fmt.Errorf("ensure bridge %s: %w", name, err)
	}
	return nil
}

func (n network) ensureBridge(ctx context.Context, name string) error {
	h, err := n.interfaces(ctx)
	if err != nil {
		return err
	}

	i := h.all[name]
	switch {
	case i != nil && !i.bridge:
		return fmt.Errorf("an interface that is not a bridge has this name: %w", driver.ErrExists)
	case i != nil && i.up && i.filtered:
		return nil
	case i == nil:
		made, err := n.create(ctx, h, "bridge", mark{name: name})
		if err != nil {
			return err
		}

		if err := n.set(ctx, made, "name", name); err != nil {
			return err
		}
	}

	return n.set(ctx, name, "group", pf.Group, "up")
}

// set runs ifconfig for an interface.
func (n network) set(ctx context.Context, name string, words ...string) error {
	_, err := n.do(ctx, append([]string{ifconfigPath, name}, words...)...)
	return err
}

// create creates an interface with a description that identifies it as Keel's, and returns the name that the system
// assigned. If an earlier, interrupted call has already created the interface, create returns the name of that
// interface.
func (n network) create(ctx context.Context, h *hostNet, kind string, m mark) (string, error) {
	if i, _ := h.marked(m.name); i != nil {
		return i.name, nil
	}

	out, err := n.do(ctx, ifconfigPath, kind, "create", "description", m.String())
	name := strings.TrimSpace(out)

	isName := strings.HasPrefix(name, kind) && !strings.ContainsAny(name, " \t\n")
	if err == nil && !isName {
		err = fmt.Errorf("ifconfig %s create prints %q, not the name of an interface", kind, out)
	}

	return name, err
}

func (n network) Attach(ctx context.Context, l driver.Link) error {
	if err := n.attach(ctx, l); err != nil {
		return fmt.Errorf("attach %s to %s by %s: %w", l.Jail, l.Bridge, l.Name, err)
	}
	return nil
}

func (n network) attach(ctx context.Context, l driver.Link) error {
	h, err := n.interfaces(ctx)
	if err != nil {
		return err
	}

	there, err := n.listJails(ctx)
	if err != nil {
		return err
	}

	outer := l.Name + "a"
	inner := l.Name + "b"
	bridge := h.all[l.Bridge]
	end := h.all[inner]
	_, has := there[l.Jail]
	made, m := h.marked(l.Name)

	switch {
	case bridge == nil || !bridge.bridge:
		return fmt.Errorf("bridge: %w", driver.ErrNotFound)
	case !has:
		return fmt.Errorf("jail: %w", driver.ErrNotFound)
	case made == nil && (h.all[outer] != nil || end != nil):
		return fmt.Errorf("an interface with this name is not Keel's: %w", driver.ErrExists)
	case made != nil && m.jail != l.Jail:
		return fmt.Errorf("the interface belongs to %s: %w", m.jail, driver.ErrExists)
	case made != nil && h.on[made.name] != "" && h.on[made.name] != l.Bridge:
		return fmt.Errorf("the interface is attached to %s: %w", h.on[made.name], driver.ErrExists)
	}

	if err := n.gateway(ctx, bridge, l.Gateway); err != nil {
		return err
	}

	paired := made != nil && made.name == outer
	if paired && end == nil && n.lacksEnd(ctx, l) {
		if err := n.set(ctx, outer, "destroy"); err != nil {
			return err
		}

		return n.attach(ctx, l)
	}

	if paired {
		l.MACs[1] = m.mac
	} else if err := n.pair(ctx, h, l); err != nil {
		return err
	}

	outside := !paired || end != nil

	return n.connect(ctx, l, h.on[outer] == l.Bridge, outside)
}

// lacksEnd reports whether the jail's side of the interface pair l is missing. That happens if root
// in the jail has renamed the interface or moved it elsewhere.
func (n network) lacksEnd(ctx context.Context, l driver.Link) bool {
	_, err := n.query(ctx, ifconfigPath, "-j", l.Jail, l.Name+"b")

	return failed(err, noInterface)
}

// noInterface is part of the error message of ifconfig for an unknown interface.
const noInterface = "does not exist"

// gateway adds the gateway's address to a bridge, unless the bridge already has it. Without the argument alias,
// ifconfig would replace the gateway of another network.
func (n network) gateway(ctx context.Context, bridge *iface, address netip.Prefix) error {
	has, err := bridge.prefixes()
	if err != nil {
		return err
	}

	for _, p := range has {
		if p == address {
			return nil
		}
	}

	return n.set(ctx, bridge.name, "inet", address.String(), "alias")
}

// pair creates the two epair interfaces that connect a jail to the host, and sets their names and
// MAC addresses. It can finish the work of an interrupted call. The host's interface is renamed
// last, so its final name shows that the pair is complete.
func (n network) pair(ctx context.Context, h *hostNet, l driver.Link) error {
	outer, err := n.create(ctx, h, "epair", mark{name: l.Name, jail: l.Jail, mac: l.MACs[1]})
	if err != nil {
		return err
	}

	if h.all[l.Name+"b"] == nil {
		inner := strings.TrimSuffix(outer, "a") + "b"
		if err := n.set(ctx, inner, "ether", l.MACs[1].String()); err != nil {
			return err
		}
		if err := n.set(ctx, inner, "name", l.Name+"b"); err != nil {
			return err
		}
	}

	if err := n.set(ctx, outer, "ether", l.MACs[0].String()); err != nil {
		return err
	}

	return n.set(ctx, outer, "name", l.Name+"a")
}

// connect adds the host's end of a link to the bridge, moves the other end into the jail, and configures both. The
// member argument says that the host's end is already on the bridge. The outside argument says that the other end is
// not in the jail yet.
func (n network) connect(ctx context.Context, l driver.Link, member, outside bool) error {
	outer := l.Name + "a"
	inner := l.Name + "b"
	address := l.Address.Addr().String()
	gateway := l.Gateway.Addr().String()
	mac := l.MACs[1].String()
	description := mark{name: l.Name, jail: l.Jail, mac: l.MACs[1], address: l.Address}

	var steps [][]string
	if !member {
		steps = append(steps, []string{ifconfigPath, l.Bridge, "addm", outer})
	}

	steps = append(steps,
		[]string{ifconfigPath, l.Bridge, "group", pf.Group, "private", outer, "-learn", outer, "-discover", outer, "static", outer, mac},
		[]string{arpPath, "-n", "-S", address, mac},
		[]string{ifconfigPath, outer, "group", pf.Group, "up"},
	)

	if outside {
		steps = append(steps, []string{ifconfigPath, inner, "vnet", l.Jail})
	} else {
		steps = append(steps,
			[]string{ifconfigPath, "-j", l.Jail, inner, "ether", mac},
			[]string{routePath, "-j", l.Jail, "delete", "default"},
		)
	}

	steps = append(steps,
		[]string{ifconfigPath, "-j", l.Jail, "lo0", "inet", "127.0.0.1/8", "up"},
		[]string{ifconfigPath, "-j", l.Jail, inner, "inet", address + "/32", "up"},
		[]string{routePath, "-j", l.Jail, "add", "-host", gateway, "-iface", inner},
		append([]string{routePath, "-j", l.Jail, "add", "default", gateway}, n.mtuOptions(ctx)...),
		[]string{ifconfigPath, outer, "description", description.String()},
	)

	for _, argv := range steps {
		if _, err := n.do(ctx, argv...); unless(err, "File exists", noRoute) != nil {
			return err
		}
	}

	return nil
}

// mtuOptions returns the route(8) options that lower the MTU of a jail's default route to the MTU of the host's default
// route or tunnel. It returns nil unless that MTU is known to be lower than Ethernet's. The MTU is set on the route and
// not on the interface, because all members of a bridge must have the same MTU.
func (n network) mtuOptions(ctx context.Context) []string {
	mtu := n.uplinkMTU(ctx)

	// Without this, the jail would have to learn the tunnel's MTU through ICMP, as do jails that were attached before
	// the tunnel existed.
	if stored, _, _ := firewall(n).read(); len(stored.Filter.Encrypted) > 0 {
		mtu -= driver.TunnelOverhead
	}

	if mtu < ethernetMTU {
		return []string{"-mtu", strconv.Itoa(mtu)}
	}

	return nil
}

const ethernetMTU = 1500

func (n network) uplinkMTU(ctx context.Context) int {
	out, _ := n.query(ctx, routePath, "-n", "get", "default") // a host may have no default route

	return min(cmp.Or(parseRouteMTU(out), ethernetMTU), ethernetMTU)
}

// parseRouteMTU returns the mtu column of the table at the end of the output of route get, or 0 if there is none.
func parseRouteMTU(out string) int {
	lines := strings.Split(strings.TrimSpace(out), "\n")
	if len(lines) < 2 {
		return 0
	}

	column := slices.Index(strings.Fields(lines[len(lines)-2]), "mtu")
	values := strings.Fields(lines[len(lines)-1])

	if column < 0 || column >= len(values) {
		return 0
	}

	mtu, _ := strconv.Atoi(strings.TrimSuffix(values[column], "L")) // L means locked

	return mtu
}

// noRoute is part of the error message of route(8) for a route that is not in the table.
const noRoute = "route has not been found"

// Detach destroys the host's end of a link, which also destroys the jail's end. It should be called before a running
// jail is removed, because removing the jail would move the jail's end back to the host.
func (n network) Detach(ctx context.Context, link string) error {
	if err := n.detach(ctx, link); err != nil {
		return fmt.Errorf("detach %s: %w", link, err)
	}
	return nil
}

func (n network) detach(ctx context.Context, link string) error {
	h, err := n.interfaces(ctx)
	if err != nil {
		return err
	}

	i, m := h.marked(link)
	if i == nil {
		return nil
	}

	if m.address.IsValid() && !h.addressReused(m) {
		// Ignore errors. A leftover ARP entry is harmless, because the next link with this address replaces it.
		_, _ = n.do(ctx, arpPath, "-n", "-d", m.address.Addr().String())
	}

	return unless(n.set(ctx, i.name, "destroy"), noInterface)
}

// addressReused reports whether another jail's network link has the same IP address as the link
// that m describes.
func (h *hostNet) addressReused(m mark) bool {
	for _, other := range h.marks {
		if other.name != m.name && other.address.Addr() == m.address.Addr() {
			return true
		}
	}

	return false
}
