package jail

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/rootfs"
)

// ErrInvalid is wrapped by errors for a spec that is well-formed but cannot run on this host.
var ErrInvalid = errors.New("invalid for this host")

// resolve returns the OCI image of a spec. A jail keeps its digest until it is recreated. It
// may contact a registry, so it must not run on the loop's goroutine.
func (m *Manager) resolve(ctx context.Context, j *apijail.Jail, recreate bool) (*image.Image, error) {
	if apijail.IsBaseImage(j.Spec.Image) {
		return nil, nil
	}
	for _, r := range slices.Backward(m.snapshot(j.Metadata.Name).record.withNext()) {
		if r.Spec.Spec.Image == j.Spec.Image && !recreate {
			return r.Image, nil
		}
	}
	return m.options.Images.Resolve(ctx, j.Spec.Image, recreate)
}

// admit returns the record that applying a valid spec leads to, or the reason why the spec is
// rejected. It changes nothing and is safe for concurrent use.
func (m *Manager) admit(ctx context.Context, cache *hostCache, j *apijail.Jail, img *image.Image, recreate bool) (Record, error) {
	name, current := j.Metadata.Name, m.snapshot(j.Metadata.Name)
	old := current.record
	switch {
	case current.readErr != nil:
		return old, fmt.Errorf("apply jail %s: %w", name, current.readErr)
	case old.Spec != nil && old.Spec.Metadata.Labels[clusterapi.ClusterLabel] != j.Metadata.Labels[clusterapi.ClusterLabel]:
		return old, refuse(driver.ErrExists, "jail %s has another owner: change a cluster's jail with --context-file, and a local jail without it", name)
	case old.Deleting && old.Next == nil:
		return old, refuse(driver.ErrBusy, "apply jail %s: it is being deleted, apply it again when it is gone", name)
	case old.Next == nil && sameJSON(old.Spec, j) && sameJSON(old.Image, img):
		return old, nil
	}
	// A client is waiting, so a host that does not respond is left for the loop to report.
	ctx, cancel := context.WithTimeout(ctx, jailapi.ResponseTimeout/2)
	defer cancel()
	l, err := cache.list(ctx)
	if err != nil {
		l = &listing{}
		l.datasets.err = err
	}
	next := Record{Spec: j, Image: img, Provisioning: true, EpairOrdinal: old.EpairOrdinal, Stopped: old.Stopped}
	if j.Spec.Network.Address == "" {
		if next.Address, err = m.assignAddress(&old, l); err != nil {
			return old, err
		}
	}
	result := next
	if old.Spec != nil {
		result, err = m.update(ctx, l, old, next, recreate)
	} else {
		result.Instance, err = m.options.Store.freeInstance(name)
	}
	if err != nil {
		return old, err
	}
	if err := cmp.Or(m.checkSpec(&next), m.checkOthers(&next), m.checkHost(l, &old, &next)); err != nil {
		return old, fmt.Errorf("apply jail %s: %w", name, err)
	}
	return result, m.checkSpace(ctx, l, j)
}

// update changes the record of an existing jail in place, or schedules next to replace it.
func (m *Manager) update(ctx context.Context, l *listing, r, next Record, recreate bool) (Record, error) {
	r.HadSecrets = r.HadSecrets || r.Spec.Spec.Sensitive() && !next.Spec.Spec.Sensitive()
	next.HadSecrets = r.HadSecrets
	immutable := apijail.Transition(r.Spec, next.Spec)
	if immutable == nil && r.imageID() == next.imageID() && !r.Deleting {
		if err := m.checkUsers(&r, &next); err != nil {
			return r, err
		}
		r.Outdated = r.Outdated || apijail.NeedsRestart(&r.Spec.Spec, &next.Spec.Spec)
		if !sameJSON(r.Spec.Spec, next.Spec.Spec) {
			r.Failed = ""
		}
		r.Spec, r.Next = next.Spec, nil
		if r.Finished != nil && !r.staysStopped(exitOf(r.Finished.Code)) {
			r.Finished = nil
		}
		return r, nil
	}
	root := rootDataset(m.options.Pool, rootName(r.Spec.Metadata.Name, r.Instance))
	_, created := l.datasets.value[root]
	nothingToLose := r.Provisioning && !created && l.datasets.err == nil
	if !recreate && !nothingToLose && r.Next == nil {
		return r, cmp.Or(immutable, refuse(driver.ErrBusy, "the jail's image changed during this request: apply it again"))
	}
	r.Next = &next
	return r, m.checkDestroy(ctx, root)
}

// checkUsers rejects accounts that an existing root lacks, before the workload is stopped for them.
func (m *Manager) checkUsers(current, next *Record) error {
	root := m.options.Driver.Datasets.Path(rootDataset(m.options.Pool, rootName(current.Spec.Metadata.Name, current.Instance)))
	if _, err := rootfs.LookupUser(root, "root"); err != nil || m.options.Driver.OS == "" {
		return nil //nolint:nilerr // there are no accounts to check yet; the start reports an unknown one
	}
	users := []string{next.Spec.Spec.User}
	for _, f := range next.Spec.Spec.Files {
		users = append(users, f.Owner)
	}
	for _, user := range users {
		if _, err := rootfs.LookupUser(root, user); err != nil {
			return refuse(ErrInvalid, "%v", err)
		}
	}
	return nil
}

// checkDestroy fails if a root is known to be indestructible. If the query fails, the loop
// repeats it before it stops anything.
func (m *Manager) checkDestroy(ctx context.Context, root string) error {
	ctx, cancel := context.WithTimeout(ctx, jailapi.ResponseTimeout/2)
	defer cancel()
	if err := m.options.Driver.Datasets.CanDestroy(ctx, root); errors.Is(err, driver.ErrBusy) {
		return err
	}
	return nil
}

// assignAddress returns the jail's earlier assignment, or the lowest free address of the subnet.
func (m *Manager) assignAddress(old *Record, l *listing) (string, error) {
	for _, r := range old.withNext() {
		if r.Address != "" {
			return r.Address, nil
		}
	}
	used := map[netip.Addr]bool{}
	for _, r := range m.records() {
		used[linkOf("", &r).Address.Addr()] = true
	}
	subnet := m.options.Subnet.Masked()
	for a := apijail.Gateway(subnet).Addr().Next(); subnet.Contains(a.Next()); a = a.Next() {
		if !used[a] && l.addresses[a] == "" {
			return netip.PrefixFrom(a, subnet.Bits()).String(), nil
		}
	}
	return "", refuse(driver.ErrNoSpace, "subnet %s has no free address: set spec.network.address, or give the agent a larger --subnet", subnet)
}

// checkSpec rejects what this agent cannot or may not run.
func (m *Manager) checkSpec(r *Record) error {
	if argv := r.command().Argv; len(argv) == 0 || argv[0] == "" {
		return refuse(ErrInvalid, "image %s has no default command: set spec.command", r.Spec.Spec.Image)
	}
	if len(r.Spec.Spec.Parameters) > 0 && m.options.Driver.OS == "linux" {
		return refuse(ErrInvalid, "spec.parameters only apply to FreeBSD: remove them; a Linux jail has its own System V IPC")
	}
	for _, v := range r.Spec.Spec.Volumes {
		if err := m.options.checkHostPath(r.Spec, v.HostPath); err != nil {
			return err
		}
	}
	return nil
}

// checkHostPath rejects a host directory that the agent does not allow. Symlinks could lead out
// of an allowed directory. An empty path is accepted.
func (o *Options) checkHostPath(j *apijail.Jail, path string) error {
	if path == "" {
		return nil
	}
	// Clients cannot use this name, and jails from a control plane have its label.
	own := j.Metadata.Name == apijail.IngressJail && len(j.Metadata.Labels) == 0
	if !own && !slices.ContainsFunc(o.HostPaths, func(dir string) bool { return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/") }) {
		return refuse(ErrInvalid, "hostPath %s is not allowed: add it to the agent's --allow-host-path", path)
	}
	resolved, err := filepath.EvalSymlinks(path + "/")
	if err != nil {
		return refuse(ErrInvalid, "hostPath %s must be an existing directory: %v", path, err)
	}
	if resolved != path {
		return refuse(ErrInvalid, "hostPath %s contains a symlink: name the real directory", path)
	}
	return nil
}

// checkHost rejects a network or port that the host itself uses.
func (m *Manager) checkHost(l *listing, old, next *Record) error {
	if err := checkOverlap(l.network.value, linkOf("", next)); err != nil {
		return err
	}
	ports := slices.DeleteFunc(slices.Clone(next.Spec.Spec.Ports), func(p apijail.Port) bool {
		return old.Spec != nil && slices.Contains(old.Spec.Spec.Ports, p)
	})
	return m.options.checkPorts(ports)
}

// checkOverlap fails if a link's subnet overlaps that of another interface. The bridge would
// take over that interface's route, and possibly its router's address.
func checkOverlap(net driver.Net, link driver.Link) error {
	for _, name := range slices.Sorted(maps.Keys(net.Host)) {
		if i := slices.IndexFunc(net.Host[name], link.Address.Overlaps); i >= 0 {
			return refuse(driver.ErrExists, "subnet %s overlaps %s of the host's interface %s: choose an unused subnet in spec.network.address, or with the agent's setting subnet in /etc/keel/keel.yaml",
				link.Address.Masked(), net.Host[name][i], name)
		}
	}
	return nil
}

// checkPorts fails if a program of the host listens on one of the ports. Forwarding would
// silently divert its traffic.
func (o *Options) checkPorts(ports []apijail.Port) error {
	if o.Driver.OS == "" {
		return nil
	}
	for _, p := range ports {
		err := tryPort(p)
		// Linux also refuses the wildcard address if a service has this port on its virtual IP.
		if err != nil && p.HostIP == "" && o.Driver.OS == "linux" {
			err = tryEachAddress(p)
		}
		if err != nil {
			return refuse(driver.ErrExists, "host port %d/%s is not available: %v: choose another hostPort or hostIP", p.HostPort, p.Network(), err)
		}
	}
	return nil
}

func tryPort(p apijail.Port) (err error) {
	var socket io.Closer
	if address := net.JoinHostPort(p.HostIP, strconv.Itoa(p.HostPort)); p.Network() == "udp" {
		socket, err = net.ListenPacket("udp4", address)
	} else {
		socket, err = net.Listen("tcp4", address)
	}
	if err != nil {
		return err
	}
	return socket.Close()
}

// tryEachAddress tries a port on all addresses but the virtual IPs, which are never forwarded.
func tryEachAddress(p apijail.Port) error {
	interfaces, err := net.Interfaces()
	for _, i := range interfaces {
		addresses, listErr := i.Addrs()
		err = cmp.Or(err, listErr)
		for _, address := range addresses {
			prefix, _ := netip.ParsePrefix(address.String())
			if virtual := i.Name == apijail.DefaultBridge && prefix.IsSingleIP(); prefix.Addr().Is4() && !virtual {
				p.HostIP = prefix.Addr().String()
				err = cmp.Or(err, tryPort(p))
			}
		}
	}
	return err
}

// checkOthers returns an error if the jail conflicts with another one.
func (m *Manager) checkOthers(r *Record) error {
	j, mine := r.Spec, linkOf(m.options.Node, r)
	sizes := map[string]apijail.Memory{}
	for _, v := range j.Spec.Volumes {
		if v.HostPath == "" {
			sizes[v.Name] = v.Size
		}
	}
	for _, other := range m.records() {
		name := other.Spec.Metadata.Name
		if name == j.Metadata.Name {
			continue
		}
		switch its := linkOf(m.options.Node, &other); {
		case its.Name == mine.Name:
			return refuse(driver.ErrExists, "metadata.name: the interfaces of jails %s and %s would have the same name: choose another name", name, j.Metadata.Name)
		case its.Address.Addr() == mine.Address.Addr():
			return refuse(driver.ErrExists, "spec.network.address: %s is that of jail %s already: choose another address", mine.Address.Addr(), name)
		case its.Gateway.Addr() == mine.Address.Addr():
			return refuse(driver.ErrExists, "spec.network.address: %s is the gateway of jail %s: choose another address", mine.Address.Addr(), name)
		case its.Address.Addr() == mine.Gateway.Addr():
			return refuse(driver.ErrExists, "spec.network.address: its gateway %s is jail %s: choose another network", mine.Gateway.Addr(), name)
		case its.Bridge != mine.Bridge && its.Address.Overlaps(mine.Address):
			return refuse(driver.ErrExists, "spec.network.address: its subnet overlaps that of jail %s on %s: choose another subnet", name, its.Bridge)
		}
		for _, p := range j.Spec.Ports {
			if slices.ContainsFunc(other.Spec.Spec.Ports, p.Conflicts) {
				return refuse(driver.ErrExists, "spec.ports: jail %s already publishes host port %d/%s: choose another hostPort", name, p.HostPort, p.Network())
			}
		}
		for _, v := range other.Spec.Spec.Volumes {
			size, shared := sizes[v.Name]
			shared = shared && v.HostPath == ""
			mine, _ := size.Bytes() // both are valid
			its, _ := v.Size.Bytes()
			if shared && mine != its {
				return refuse(driver.ErrExists, "spec.volumes: volume %s has size %s in jail %s, and cannot have %s here: declare the same size, or another volume", v.Name, v.Size, name, size)
			}
			if shared && (hasNestedVolume(j, v.Name) || hasNestedVolume(other.Spec, v.Name)) {
				return refuse(driver.ErrExists, "spec.volumes: jail %s shares volume %s, so no other volume may be mounted in it: mount that elsewhere", name, v.Name)
			}
		}
	}
	return nil
}

// hasNestedVolume reports whether a jail mounts another volume in this one. If jails share it, one could
// replace the mount point of the other by a symlink.
func hasNestedVolume(j *apijail.Jail, volume string) bool {
	i := slices.IndexFunc(j.Spec.Volumes, func(v apijail.Volume) bool { return v.Name == volume })
	return i >= 0 && slices.ContainsFunc(j.Spec.Volumes, func(v apijail.Volume) bool {
		return strings.HasPrefix(v.MountPath, j.Spec.Volumes[i].MountPath+"/")
	})
}
