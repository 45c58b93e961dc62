package release

import (
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/volume"
)

// An accessCheck keeps an unattended release from gaining access to the host, or to what other applications own. Whoever
// can commit to the Compose file would otherwise be root on the host. It also keeps the release from dropping a
// protection, such as a login, an internal network or a backup.
//
// A service may not gain a path, port, device, group, capability, sysctl or namespace of the host, nor a volume,
// network or Secret from outside the application, nor a name on a network that another application has joined. It may
// not lose its user, its dropped capabilities, its read-only root, no-new-privileges or an internal network, nor gain
// an entry in allowFrom. A new service may not be the first that is not limited to internal networks. Existing data may
// not become a library, and neither the settings nor the repository of a backup may change.
//
// An Ingress may not gain a host name, a backend by address, or a deployed service that has no route yet. It may not
// lose a login or TLS, nor gain an entry in allowedNetworks or trustedProxies. The passwords of a Secret in the Compose
// file may change.
type accessCheck struct {
	set       *jailapi.Set
	members   []record.Version // the jails of the application
	others    []record.Version // all other jails of the host
	ingresses []*apijail.Ingress
	datasets  map[string]driver.Dataset
	pool      string
	projects  []string      // the directories of all applications
	secrets   secret.Lookup // the stored Secrets
}

// check returns an error that lists all the access that the release would gain.
func (c accessCheck) check() error {
	var gains []string

	note := func(name, verb string, items []string) {
		if len(items) > 0 {
			gains = append(gains, name+" would "+verb+" "+strings.Join(items, ", "))
		}
	}

	for _, j := range c.set.Jails {
		gained := slices.Concat(permission.GainedAccess(c.currentVersionOf(j), j, c.projects), c.newWayOut(j))
		secrets := c.foreignSecrets(secretNames(&j.Spec))

		note(j.Metadata.Name, "gain access to", slices.Concat(gained, c.foreignVolumes(j), c.foreignNetworks(j), c.newAliases(j), secrets))
		note(j.Metadata.Name, "send backups to", c.newRepositories(j))
		note(j.Metadata.Name, "lose", slices.Concat(c.lostConfinement(j), c.lostSnapshots(j), c.lostBackups(j)))
	}

	for _, doc := range c.set.Ingresses {
		name := "ingress " + doc.Metadata.Name

		note(name, "gain access to", slices.Concat(c.newHosts(doc), c.newBackends(doc), c.foreignSecrets(doc.Spec.SecretNames())))
		note(name, "lose", c.lostProtection(doc))
	}

	if len(gains) == 0 {
		return nil
	}

	return jailapi.Conflict.Errorf("%s, which an unattended update may not grant: "+
		"review the change with keel compose diff, and deploy it with keel compose up", strings.Join(gains, "; "))
}

// currentVersionOf returns the deployed document of a jail, or of another replica of the same service, or nil.
func (c accessCheck) currentVersionOf(j *apijail.Jail) (current *apijail.Jail) {
	for _, member := range c.members {
		if member.Name() == j.Metadata.Name {
			return member.Spec
		}

		if member.WorkloadName() == (record.Version{Spec: j}).WorkloadName() {
			current = member.Spec
		}
	}

	return current
}

// foreignVolumes lists the volumes of j that exist, or that another jail declares, and that the application does not
// mount yet. It also lists a volume that the application only reads, if j writes to it.
func (c accessCheck) foreignVolumes(j *apijail.Jail) (items []string) {
	for _, v := range j.Spec.Volumes {
		isDeclaredBy := func(r record.Version) bool { return slices.Contains(r.ManagedVolumes(), v.Name) }

		isGrantedTo := func(r record.Version) bool {
			return slices.ContainsFunc(r.Spec.Spec.Volumes, func(old apijail.Volume) bool {
				return old.Name == v.Name && (v.ReadOnly || !old.ReadOnly)
			})
		}

		_, exists := c.datasets[volume.Dataset(c.pool, v.Name)]
		isTaken := exists || slices.ContainsFunc(c.others, isDeclaredBy)

		if v.HostPath == "" && isTaken && !slices.ContainsFunc(c.members, isGrantedTo) {
			items = append(items, "volume "+v.Name)
		}
	}

	return items
}

// foreignNetworks lists the networks of j that only the jails of other applications have joined.
func (c accessCheck) foreignNetworks(j *apijail.Jail) (items []string) {
	for _, network := range j.Access().Networks {
		hasJoined := func(r record.Version) bool { return slices.Contains(r.Spec.Access().Networks, network) }

		if slices.ContainsFunc(c.others, hasJoined) && !slices.ContainsFunc(c.members, hasJoined) {
			items = append(items, "network "+network)
		}
	}

	return items
}

// newWayOut lists the host's networks if j is a new jail that could reach them, and no jail of the application can.
func (c accessCheck) newWayOut(j *apijail.Jail) []string {
	hasWayOut := func(r record.Version) bool { return !r.Spec.Spec.Network.IsInternal() }

	if c.currentVersionOf(j) != nil || j.Spec.Network.IsInternal() || slices.ContainsFunc(c.members, hasWayOut) {
		return nil
	}

	return []string{"the host's networks"}
}

// newAliases lists the aliases of j that the application does not have yet, if j shares a network with another
// application. The jails of that application would resolve such a name to j, even if it is a public one.
func (c accessCheck) newAliases(j *apijail.Jail) (items []string) {
	for _, network := range j.Access().Networks {
		hasJoined := func(r record.Version) bool { return slices.Contains(r.Spec.Access().Networks, network) }
		isNeighbour := func(r record.Version) bool {
			return hasJoined(r) && r.Spec.Access().Application != j.Access().Application
		}

		for _, alias := range j.Spec.Network.Aliases {
			answersTo := func(r record.Version) bool {
				return hasJoined(r) && slices.Contains(r.Spec.Spec.Network.Aliases, alias)
			}

			if slices.ContainsFunc(c.others, isNeighbour) && !slices.ContainsFunc(c.members, answersTo) {
				items = append(items, "the connections to "+alias)
			}
		}
	}

	return items
}

// newHosts lists the host names of an Ingress that the application does not serve yet. Such a name could take the
// requests that another application receives through a wildcard, and the first name takes the host's ports 80 and 443.
func (c accessCheck) newHosts(doc *apijail.Ingress) (items []string) {
	for _, name := range doc.Spec.Hosts() {
		serves := func(old *apijail.Ingress) bool { return slices.Contains(old.Spec.Hosts(), name) }

		if !slices.ContainsFunc(c.ingresses, serves) {
			items = append(items, "host name "+name)
		}
	}

	return items
}

// newBackends lists the backends of an Ingress that visitors cannot reach yet.
func (c accessCheck) newBackends(doc *apijail.Ingress) (items []string) {
	for _, route := range doc.Spec.Routes() {
		isKnown := func(old *apijail.Ingress) bool {
			return sharesHost(old, doc) && slices.Contains(old.Spec.Routes(), route)
		}

		// The same address under another path could escape the rule that protects it.
		isNewAddress := route.Backend.Address != "" && !slices.ContainsFunc(c.ingresses, isKnown)

		if isNewAddress || c.isUnpublished(route.Backend.Service) {
			items = append(items, "backend "+route.Backend.String())
		}
	}

	return items
}

// isUnpublished reports whether a jail is deployed, and no Ingress routes to it. An earlier commit may have deleted the
// Ingress that protected the jail.
func (c accessCheck) isUnpublished(jail string) bool {
	for _, old := range c.ingresses {
		if slices.ContainsFunc(old.Spec.ServiceRoutes(), func(r apijail.Route) bool { return r.Backend.Service == jail }) {
			return false
		}
	}

	return slices.ContainsFunc(c.members, func(r record.Version) bool { return r.Name() == jail })
}

// lostProtection lists what would no longer protect the host names and the backends of an Ingress. The names of the
// Ingresses do not matter, because a commit can move an alias or a backend from a protected Ingress to an open one.
func (c accessCheck) lostProtection(doc *apijail.Ingress) (items []string) {
	var known []apijail.Route // the routes that already serve these host names

	for _, old := range c.ingresses {
		if sharesHost(old, doc) || c.inheritsHost(doc, old) {
			items = append(items, doc.Spec.LostProtection(&old.Spec)...)
		}

		if sharesHost(old, doc) {
			known = append(known, old.Spec.Routes()...)
		}
	}

	for _, route := range doc.Spec.Routes() {
		hasSameBackend := func(other apijail.Route) bool { return other.Backend.String() == route.Backend.String() }

		for _, old := range c.ingresses {
			if !slices.ContainsFunc(known, hasSameBackend) && slices.ContainsFunc(old.Spec.Routes(), hasSameBackend) {
				items = append(items, doc.Spec.LostProtection(&old.Spec)...)
			}
		}
	}

	return slices.Compact(slices.Sorted(slices.Values(items)))
}

// inheritsHost reports whether a wildcard of doc would receive the requests for a host name that the release drops.
func (c accessCheck) inheritsHost(doc, old *apijail.Ingress) bool {
	return slices.ContainsFunc(old.Spec.Hosts(), func(host string) bool {
		declares := func(next *apijail.Ingress) bool { return slices.Contains(next.Spec.Hosts(), host) }

		return apijail.HostsMatch(doc.Spec.Hosts(), host) && !slices.ContainsFunc(c.set.Ingresses, declares)
	})
}

func sharesHost(a, b *apijail.Ingress) bool {
	return slices.ContainsFunc(a.Spec.Hosts(), func(host string) bool { return slices.Contains(b.Spec.Hosts(), host) })
}

// lostConfinement lists the restrictions that j would no longer have. A new jail is compared with the jails that the
// release removes, because a commit could otherwise drop a restriction by renaming the service.
func (c accessCheck) lostConfinement(j *apijail.Jail) (items []string) {
	if current := c.currentVersionOf(j); current != nil {
		return permission.LostConfinement(current, j)
	}

	for _, member := range c.members {
		if slices.Contains(c.set.Leaving, manager.TargetID(member.Name())) {
			items = append(items, permission.LostConfinement(member.Spec, j)...)
		}
	}

	return slices.Compact(slices.Sorted(slices.Values(items)))
}

// foreignSecrets lists those of the named Secrets that the application neither declares nor uses yet.
func (c accessCheck) foreignSecrets(names []string) (items []string) {
	var own []string

	for _, doc := range c.set.Secrets {
		own = append(own, doc.Metadata.Name)
	}

	for _, member := range c.members {
		own = append(own, secretNames(&member.Spec.Spec)...)
	}

	for _, doc := range c.ingresses {
		own = append(own, doc.Spec.SecretNames()...)
	}

	for _, name := range names {
		if !slices.Contains(own, name) {
			items = append(items, "secret "+name)
		}
	}

	return slices.Compact(items)
}

func secretNames(spec *apijail.Spec) (names []string) {
	for _, ref := range slices.Concat(spec.SecretKeys(), spec.LoginKeys(), spec.BackupKeys()) {
		names = append(names, ref.Name)
	}

	return names
}
