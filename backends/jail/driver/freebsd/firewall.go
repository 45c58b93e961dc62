package freebsd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/freebsd/pf"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/statefile"
)

// A firewall keeps Keel's anchor of pf. Its methods are safe for concurrent use.
type firewall struct{ *system }

func (f firewall) file() string { return cmp.Or(f.RunDir, f.Dir) + "/anchor.json" }

// read reports false if Keel has put nothing into the anchor since the boot.
func (f firewall) read() (r anchorState, exists bool, err error) {
	err = stateFormat().LoadFile(f.file(), &r)
	if err != nil || r.Links == nil {
		r = anchorState{Links: map[string]redirect{}}
	}

	switch {
	case statefile.IsMissing(err):
		return r, false, nil
	case statefile.IsCorrupt(err):
		return r, true, nil // every jail enters the policy and publishes its ports again
	default:
		return r, true, err
	}
}

// unlessNoPF ignores the errors of pfctl 14 and 15 for a kernel without pf.ko.
func unlessNoPF(err error) error {
	return unless(err, "/dev/pf: No such file or directory", "Failed to open netlink")
}

// loaded returns the anchor as pfctl prints it.
func (f firewall) loaded(ctx context.Context) (text string, err error) {
	for _, part := range []string{"nat", "rules", "Tables"} {
		out, err := f.query(ctx, pfctlPath, "-a", pf.Anchor, "-s", part)
		if err != nil {
			// These are the errors for an anchor that nothing references or has loaded.
			return "", unless(unlessNoPF(err), "DIOCGETRULES: Invalid argument", "DIOCGETRULES: No such file", "does not exist")
		}

		if part == "Tables" {
			out = tablesInUse(out, text)
		}

		text += out
	}

	return text, nil
}

// tablesInUse drops the names that no rule refers to. pf lists the tables of replaced rules until it has purged those,
// which takes some seconds, or as long as one of their connections lasts.
func tablesInUse(names, rules string) string {
	isUnused := func(name string) bool { return !strings.Contains(rules, "<"+name+">") }

	return strings.Join(slices.DeleteFunc(strings.Fields(names), isUnused), "\n")
}

// ruleset returns nil if pf is off.
func (f firewall) ruleset(ctx context.Context) (*pf.Ruleset, error) {
	info, err := f.query(ctx, pfctlPath, "-s", "info")
	if err := unlessNoPF(err); err != nil || !strings.Contains(info, "Status: Enabled") {
		return nil, err
	}

	translation, translationErr := f.query(ctx, pfctlPath, "-s", "nat")
	filter, filterErr := f.query(ctx, pfctlPath, "-s", "rules")
	interfaces, interfacesErr := f.query(ctx, pfctlPath, "-v", "-s", "Interfaces")

	if err := errors.Join(translationErr, filterErr, interfacesErr); err != nil {
		return nil, err
	}

	return &pf.Ruleset{Translation: translation, Filter: filter, Interfaces: interfaces}, nil
}

// remedy returns what an operator must do so that the anchor has an effect, or "".
func (f firewall) remedy(ctx context.Context) (string, error) {
	rules, err := f.ruleset(ctx)

	switch {
	case err != nil:
		return "", err
	case rules == nil:
		return "run keel apply -f " + recipe, nil
	case strings.TrimSpace(rules.Translation+rules.Filter) == "":
		return "pf has no rules: run service pf reload, which shows errors in /etc/pf.conf; on a new host, apply " + recipe, nil
	default:
		return rules.Remedy(), nil
	}
}

const ineffective = "pf is off or bypasses the anchor " + pf.Anchor + ", which isolates jails and publishes their ports: "

// require fails unless the anchor has an effect.
func (f firewall) require(ctx context.Context) error {
	remedy, err := f.remedy(ctx)
	if remedy != "" {
		return errors.New(ineffective + remedy)
	}

	return err
}

// list adds the policy and the published ports to a listing, if they are in effect.
func (f firewall) list(ctx context.Context, net *driver.Net) error {
	f.anchorMu.Lock()
	defer f.anchorMu.Unlock()

	r, exists, err := f.read()
	if !exists || err != nil {
		return err
	}

	rules, err := f.ruleset(ctx)
	if rules == nil || rules.Remedy() != "" {
		return err
	}

	net.Blocked, net.PortsBlocked = rules.Obstacle()

	loaded, err := f.loaded(ctx)
	if err != nil {
		return err
	}

	net.FirewallModified = r.fingerprint(loaded) != r.Loaded
	if net.FirewallModified {
		return nil
	}

	net.Policy = r.Filter.Policy
	net.Ports = map[string][]apijail.Port{}

	for link, to := range r.Links {
		if net.Links[link].Address.Addr() == to.Address {
			net.Ports[link] = to.Ports
		}
	}

	return nil
}

// isolate fails if pf would not protect the jails, so that none starts. One can always be removed.
func (f firewall) isolate(ctx context.Context, change func(*isolation.Policy)) error {
	err := f.update(ctx, func(s *anchorState) { change(&s.Filter.Policy) })
	if err != nil {
		return err
	}

	var added isolation.Policy
	change(&added)

	if len(added.Jails) == 0 {
		return nil
	}

	return f.require(ctx)
}

func (f firewall) requireTunnel(ctx context.Context, ranges []netip.Prefix) error {
	err := f.update(ctx, func(s *anchorState) { s.Filter.Encrypted = ranges })
	if err != nil || len(ranges) == 0 {
		return err
	}

	// The host itself probes replicas before the cluster is set up.
	return network(f).addFallbackRoute(ctx, ranges[0])
}

func (f firewall) setCluster(ctx context.Context, c driver.Cluster) error {
	peers := map[netip.Prefix]netip.Addr{}
	maps.Copy(peers, c.Routes)

	if c.Mesh != nil {
		for subnet := range c.Mesh.Peers {
			peers[subnet] = netip.Addr{}
		}
	}

	return f.update(ctx, func(s *anchorState) {
		s.Filter.Cluster = pf.Cluster{Jails: c.Jails, Services: c.Services, Subnet: c.Subnet, Peers: peers, Frontends: c.Frontends}
	})
}

func (n network) Publish(ctx context.Context, l driver.Link, ports []apijail.Port) error {
	if len(ports) > 0 {
		if err := firewall(n).require(ctx); err != nil {
			return err
		}
	}

	return firewall(n).update(ctx, func(s *anchorState) {
		delete(s.Links, l.Name)
		if len(ports) > 0 {
			s.Links[l.Name] = newRedirect(l, ports)
		}
	})
}

// update changes or repairs the anchor.
func (f firewall) update(ctx context.Context, change func(*anchorState)) error {
	f.anchorMu.Lock()
	defer f.anchorMu.Unlock()

	before, exists, err := f.read()
	if err != nil {
		return err
	}

	after := before
	after.Links = maps.Clone(before.Links)
	change(&after)

	if !exists && after.isEmpty() {
		return nil
	}

	if before.equals(after) {
		loaded, err := f.loaded(ctx)
		if err != nil || before.fingerprint(loaded) == before.Loaded {
			return err
		}
	}

	return f.load(ctx, before, after)
}

// load stores the new state first, so that an interruption shows as drift.
func (f firewall) load(ctx context.Context, before, after anchorState) error {
	after.Loaded = ""
	if err := saveState(ctx, f.file(), after); err != nil {
		return err
	}

	// pfctl replaces the anchor in one transaction.
	argv := []string{pfctlPath, "-a", pf.Anchor, "-o", "none", "-f", "-"}

	_, err := f.Run.Run(ctx, command.Cmd{Argv: argv, Stdin: after.rules(), Timeout: timeout})
	if unlessNoPF(err) != nil {
		return fmt.Errorf("load pf anchor %s: %w", pf.Anchor, err)
	}

	// The next repair continues with the flows that are left.
	if done, err := f.endStaleFlows(ctx, before, after); !done {
		return err
	}

	loaded, err := f.loaded(ctx)
	if err != nil {
		return err
	}

	after.Loaded = after.fingerprint(loaded)

	return saveState(ctx, f.file(), after)
}
