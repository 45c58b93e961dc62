package dpkg

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/host"
)

// onlyWhatIsNeeded are the options of apt-get for an upgrade. Without them, an update of MariaDB once brought the
// service stunnel along, as a new recommendation.
const onlyWhatIsNeeded = "--no-install-recommends --no-auto-remove"

// A Selection says which of the pending updates to install.
type Selection struct {
	// Names, unless it is empty, limits the upgrade to these packages and to what they need.
	Names []string
	// Security limits the upgrade to the packages with a security update, and to what they need.
	Security bool
	// Exclude has the names of the packages that must stay as they are, as patterns of path.Match.
	Exclude []string
}

// Updates are the pending updates of a host, divided by a Selection.
type Updates struct {
	// Transaction is what apt-get does when it is run with Args. Both are nil if nothing is to be installed.
	Transaction host.Transaction
	Args        []string
	// LeftOut maps the name of each other package with an update to the reason, such as "excluded".
	LeftOut map[string]string
}

// Pending selects updates from the package index as it is. The result removes no package, respects holds, and keeps
// every package within its series, so it can always be undone.
func (r Reader) Pending(ctx context.Context, s Selection) (Updates, error) {
	u := Updates{LeftOut: map[string]string{}}

	db, err := r.database(ctx)
	if err != nil {
		return u, err
	}

	possible, pins, err := r.possible(ctx, s, db, u.LeftOut)
	if err != nil {
		return u, err
	}

	wanted, err := r.wanted(ctx, s, possible, u.LeftOut)
	if err != nil || wanted == nil {
		return u, err
	}

	// With --only-upgrade, apt keeps its marks, and still installs new dependencies.
	u.Args = slices.Concat(strings.Fields(onlyWhatIsNeeded+" --only-upgrade install --"), wanted, pins)

	u.Transaction, err = r.Simulate(ctx, u.Args...)
	if err != nil {
		return u, err
	}

	for _, c := range u.Transaction {
		delete(u.LeftOut, c.Name) // a selected package needs it

		if reason := r.objection(s, db, c); reason != "" {
			return u, fmt.Errorf("the other updates need %s (%s): exclude the packages that depend on it", c, reason)
		}
	}

	return u, nil
}

// possible simulates an upgrade of all packages that may change, and adds the others to leftOut. The result pins has the
// arguments that make apt keep those others at their versions.
func (r Reader) possible(ctx context.Context, s Selection, db database, leftOut map[string]string) (_ simulation, pins []string, _ error) {
	args := strings.Fields(onlyWhatIsNeeded + " --with-new-pkgs upgrade --")

	all, err := r.simulate(ctx, args...)

	for _, c := range all.changes {
		if reason := r.objection(s, db, c); reason != "" {
			leftOut[c.Name] = reason
			pins = append(pins, c.Name+"="+c.From)
		}
	}

	if err == nil && pins != nil {
		all, err = r.simulate(ctx, append(args, pins...)...)
	}

	for _, name := range all.keptBack {
		if db[name].held {
			leftOut[name] = "held"
		} else if leftOut[name] == "" {
			leftOut[name] = "kept back by apt"
		}
	}

	if s.Names != nil {
		maps.DeleteFunc(leftOut, func(name, _ string) bool { return !slices.Contains(s.Names, name) })
	}

	for _, name := range s.Names {
		if db[name].version == "" {
			leftOut[name] = "not installed"
		}
	}

	return all, pins, err
}

// objection returns why an upgrade must not make a change, or "".
func (r Reader) objection(s Selection, db database, c host.PackageChange) string {
	name, _, _ := strings.Cut(c.Name, ":")
	isNamed := slices.Contains(s.Names, name)

	switch {
	case c.From == "":
		return ""
	case c.To == "":
		return "a removal"
	case db[c.Name].held:
		return "held"
	case matchesAny(s.Exclude, name):
		return "excluded"
	case leavesSeries(c):
		return c.To + " is a new series"
	case !isNamed && name == "keel":
		return "Keel itself"
	case !isNamed && matchesAny(strings.Fields(nodePackages), name) && r.isNode():
		return "part of the Kubernetes node"
	default:
		return ""
	}
}

// nodePackages are patterns for the kubelet, the container runtimes, and the tools whose versions must fit theirs.
const nodePackages = "kubelet kubeadm kubectl kubernetes-cni cri-* containerd* runc crun docker-ce* docker.io moby-*"

// isNode reports whether the host has ever run a kubelet.
func (r Reader) isNode() bool {
	return slices.ContainsFunc([]string{"/var/lib/kubelet", "/var/lib/k0s/kubelet", "/var/snap/microk8s"}, r.exists)
}

func matchesAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, name) // the handler has validated the pattern
		return matches
	})
}

// wanted returns those of the possible updates that the selection asks for, as NAME=VERSION. It adds the updates that
// are no security updates to leftOut.
func (r Reader) wanted(ctx context.Context, s Selection, possible simulation, leftOut map[string]string) (wanted []string, _ error) {
	for _, c := range possible.changes {
		if c.From == "" || (s.Names != nil && !slices.Contains(s.Names, c.Name)) {
			continue
		}

		if s.Security && !mentionsSecurity(possible.origins[c.Name]) {
			includesFix, err := r.includesSecurityUpdate(ctx, c.Name)
			if err != nil {
				return nil, err
			}

			if !includesFix {
				leftOut[c.Name] = "no security update"
				continue
			}
		}

		wanted = append(wanted, c.Name+"="+c.To)
	}

	return wanted, nil
}

// includesSecurityUpdate reports whether a security archive offers any newer version of a package. An ordinary update
// may have superseded that version, as is common on Ubuntu, and then includes the fix.
func (r Reader) includesSecurityUpdate(ctx context.Context, name string) (bool, error) {
	out, err := r.query(ctx, "apt-cache", "policy", "--", name)

	// The table lists the versions with their repositories, newest first, and marks the installed one.
	_, table, _ := strings.Cut(out, "Version table:")
	newer, _, _ := strings.Cut(table, "\n *** ")

	return mentionsSecurity(newer), err
}

// mentionsSecurity recognizes the security archives of Debian and Ubuntu by their label or suite.
func mentionsSecurity(origin string) bool {
	return strings.Contains(strings.ToLower(origin), "-security")
}
