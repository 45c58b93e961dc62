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

// A link is a pair of epair interfaces: NAMEa is on the host, NAMEb in the jail. The description
// of the host's end says what the jail's end should have. An interface without such a description
// is not Keel's.
//
// Root in a jail can change its end at will, so the host learns nothing from it. It has static
// entries for the address and the MAC, and the bridge passes no frame from one jail to another.
// A jail has a /32 address, and reaches its neighbours through the gateway.
type network struct{ *system }

// A mark is the description of an interface that belongs to Keel:
//
//	keel NAME [JAIL MAC [ADDRESS]]
//
// An interface is created with it, and gets its name later. The address is added when the
// jail has it.
type mark struct {
	name    string     // without the letter of the end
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

// parseMark parses the description of an interface. ok is false if it is not Keel's.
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
		m.address, _ = netip.ParsePrefix(f[4]) // an invalid one is none
	}

	return m, true
}

// hostNet is the network of the host.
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

// marked returns the interface that was made for a bridge or a link, which may still have
// the name that the system gave it.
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

		if end := h.all[m.name+"b"]; end != nil { // not in the jail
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
				continue // other nodes test their path to it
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

// create creates an interface with a mark. It returns the name that the system gave it.
// If an earlier call was interrupted after that, it returns that interface.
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
		return fmt.Errorf("it belongs to %s: %w", m.jail, driver.ErrExists)
	case made != nil && h.on[made.name] != "" && h.on[made.name] != l.Bridge:
		return fmt.Errorf("it is on %s: %w", h.on[made.name], driver.ErrExists)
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

// lacksEnd reports whether a jail has renamed its end of a link, or given it away.
func (n network) lacksEnd(ctx context.Context, l driver.Link) bool {
	_, err := n.query(ctx, ifconfigPath, "-j", l.Jail, l.Name+"b")

	return failed(err, noInterface)
}

// noInterface is the error of ifconfig for a name that it does not find.
const noInterface = "does not exist"

// gateway adds the gateway's address to a bridge. Without alias it would replace that of
// another network.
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

// pair creates both ends of a link, or finishes what an earlier call began. The host's end
// gets its name last.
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

// connect connects a pair to the bridge and the jail. member reports that the host's end is
// on the bridge already, and outside that the other end is not in the jail yet.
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

// mtuOptions returns the options that give a route the MTU of the host's default route or tunnel, if that is known to be
// lower than Ethernet's. The interfaces keep theirs, because all members of a bridge must have the same.
func (n network) mtuOptions(ctx context.Context) []string {
	mtu := n.uplinkMTU(ctx)

	// Otherwise the jail learns it by ICMP, as do those that are older than the tunnel.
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
	out, _ := n.query(ctx, routePath, "-n", "get", "default") // a host need not have one

	return min(cmp.Or(parseRouteMTU(out), ethernetMTU), ethernetMTU)
}

// parseRouteMTU returns the column mtu of the table that ends the output of route get, or 0.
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

// noRoute is the error of route(8) for a route that is not in the table.
const noRoute = "route has not been found"

// Detach destroys the host's end, and with it the other one. A running jail must lose its
// end first: removing the jail would return it to the host.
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
		// An entry that stays is harmless, because the next link with this address replaces it.
		_, _ = n.do(ctx, arpPath, "-n", "-d", m.address.Addr().String())
	}

	return unless(n.set(ctx, i.name, "destroy"), noInterface)
}

// addressReused reports whether another link has the address of this one.
func (h *hostNet) addressReused(m mark) bool {
	for _, other := range h.marks {
		if other.name != m.name && other.address.Addr() == m.address.Addr() {
			return true
		}
	}

	return false
}
