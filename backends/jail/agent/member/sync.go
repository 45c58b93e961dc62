package member

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/bits"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/agent/proxy"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/core/report"
)

const syncInterval = 5 * time.Second

func (m *Member) syncJails(ctx context.Context) {
	var inventory clusterapi.Report

	changes := newSubmitter()
	defer changes.running.Wait()

	images := newPuller(m.Images, m.wakeJails.Notify)
	defer images.running.Wait()

	defer m.transfers.running.Wait()

	for {
		var volumesErr error

		if assignments := m.assignments(); assignments != nil {
			// Transfers come first. A jail may need its volume unfenced, and the inventory must include the volumes of
			// a step that is reported as done.
			inventory.Transfers = m.transfers.sync(ctx, assignments.Transfers)
			volumesErr = m.Manager.Volumes.Cluster.Follow(ctx, assignments)
			inventory.Pulls = images.sync(ctx, assignments.Images, assignments.Logins)
			inventory.Errors = m.converge(ctx, assignments.Jails, changes)

			if changes.complete() {
				inventory.Synced = assignments.Position
			}
		}

		err := m.takeInventory(ctx, &inventory)

		m.mu.Lock()

		if !reflect.DeepEqual(m.inventory, &inventory) {
			m.wakeHeartbeat.Notify()
		}

		m.inventory = new(inventory)
		m.inventoryErr = cmp.Or(err, volumesErr)
		m.mu.Unlock()

		if m.wakeJails.Wait(ctx, syncInterval) != nil {
			return
		}
	}
}

// InventoryChanged tells the Member that a volume or an image was added or removed. It does not block.
func (m *Member) InventoryChanged() { m.wakeJails.Notify() }

// takeInventory fills in the host's name, capacity, volumes, images and disk space. If it fails, it leaves the report
// unchanged.
func (m *Member) takeInventory(ctx context.Context, inventory *clusterapi.Report) error {
	volumes, err := m.Manager.Volumes.Catalog.List(ctx)
	if err != nil {
		return err
	}

	images, err := m.Manager.Images(ctx)
	if err != nil {
		return err
	}

	// Without the host name, other nodes cannot remove this node's repository locks if the node is lost, and have to
	// wait until the locks expire.
	inventory.Hostname, _ = os.Hostname()
	inventory.Capacity = m.Capacity
	inventory.Volumes = volumes
	inventory.Images = usable(images)

	disk, _ := m.Manager.Volumes.Catalog.Disk(ctx) // after an error, the space is shown as unknown
	disk.Size = rounded(disk.Size)
	disk.Free = rounded(disk.Free)
	inventory.Disk = disk

	return nil
}

// rounded rounds a size down by less than 1 %, so that a small write to the disk does not cause a new report.
func rounded(bytes int64) int64 {
	const significantBits = 8

	shift := max(0, bits.Len64(uint64(bytes))-significantBits)

	return bytes >> shift << shift
}

// usable returns the IDs of the images that still have a name, and so can be used for new jails.
// The ID is the image's digest, or its name if it has no digest.
func usable(images []jailapi.Image) (ids []string) {
	for _, image := range images {
		if image.Name != "" {
			ids = append(ids, cmp.Or(image.Digest, image.Name))
		}
	}

	return ids
}

// converge makes this node run the jails that the control plane has assigned to it. It applies new
// and changed jails, and deletes the cluster's jails that are no longer assigned. It returns the
// errors by jail name.
func (m *Member) converge(
	ctx context.Context,
	assigned map[string]clusterapi.Assignment,
	changes *submitter,
) map[string]string {
	// An accepted change is not submitted again, because the Manager retries by itself.
	changes.beginPass(assigned)
	existing := map[string]*apijail.Jail{}

	for _, status := range m.Manager.Status() {
		existing[status.Name] = status.Record.Spec

		_, keep := assigned[status.Name]
		if keep || !m.Owns(status) || status.Record.Deleting {
			continue
		}

		remove := func() error { return m.Manager.SubmitDelete(ctx, status.Name) }
		changes.submit(ctx, status.Name, clusterapi.Assignment{}, remove)
	}

	for _, name := range slices.Sorted(maps.Keys(assigned)) {
		assignment := assigned[name]
		if assignment.Withheld != "" {
			changes.problems[name] = assignment.Withheld
			continue
		}

		old := existing[name]
		if _, done := changes.applied[name]; done && old != nil {
			continue
		}

		apply := func() error { return m.apply(ctx, assignment, old) }
		if changes.submit(ctx, name, assignment, apply) {
			changes.applied[name] = assignment
		}
	}

	return changes.endPass()
}

// apply labels a jail as owned by the cluster, and submits it to the Manager. The old document is nil for a new jail.
func (m *Member) apply(ctx context.Context, assignment clusterapi.Assignment, old *apijail.Jail) error {
	// Only check the volumes that are new to the jail. The Manager itself knows which volumes the jail already had.
	added := slices.DeleteFunc(slices.Clone(assignment.Volumes), func(name string) bool {
		return old != nil && slices.ContainsFunc(old.Spec.Volumes, func(v apijail.Volume) bool { return v.Name == name })
	})

	if err := m.Manager.Volumes.Cluster.CheckPresent(ctx, added); err != nil {
		return err
	}

	labels := map[string]string{}
	maps.Copy(labels, assignment.Jail.Metadata.Labels)
	labels[clusterapi.ClusterLabel] = m.cluster
	labels[clusterapi.GenerationLabel] = strconv.FormatUint(assignment.Generation, 10)

	document := *assignment.Jail
	document.Metadata.Labels = labels

	recreate := assignment.Recreate && old != nil && apijail.Transition(old, &document) != nil

	return m.Manager.Submit(ctx, &document, assignment.Secrets, recreate)
}

// resumeNetwork sets up the saved network when the agent starts. The order of the steps avoids interrupting traffic
// after an upgrade: the proxy must listen before the kernel sends connections to it, and the kernel must be configured
// before the Ingress controller starts.
func (m *Member) resumeNetwork(ctx context.Context) {
	// A step that hangs must not delay the rest of the startup for long.
	const timeout = 15 * time.Second

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	if network := m.current().Network; network.ClusterCIDR.IsValid() {
		// The proxy needs the addresses of the internal jails. If this call fails, configureNetwork repeats it and
		// reports the error.
		_ = m.isolate(ctx, network)

		m.updateProxy(ctx)
		m.configureNetwork(ctx, network)
	}
}

func (m *Member) syncNetwork(ctx context.Context) {
	for {
		if network := m.current().Network; network.ClusterCIDR.IsValid() {
			m.configureNetwork(ctx, network)
			m.wakeProxy.Notify() // the proxy can now bind the new virtual IPs
		}

		if m.wakeNetwork.Wait(ctx, syncInterval) != nil {
			return
		}
	}
}

func (m *Member) configureNetwork(ctx context.Context, network clusterapi.Network) {
	guardErr := m.guard(ctx, network) // must precede frontends, which probes replicas

	want := driver.Cluster{
		Jails:    network.ClusterCIDR,
		Services: network.ServiceCIDR,
		Subnet:   m.Subnet,
		VIPs:     []netip.Addr{clusterapi.DNSAddress(network.ServiceCIDR)},

		Frontends: m.frontends(network),
	}

	want.Routes, want.Mesh = m.routes(network)

	for _, service := range network.Services {
		if !service.Headless() {
			want.VIPs = append(want.VIPs, service.VIP.Addr())
		}
	}

	err := errors.Join(guardErr, m.isolate(ctx, network), m.Manager.ConfigureCluster(ctx, want))
	routeErr := m.checkOwnRoute(network)

	m.mu.Lock()
	defer m.mu.Unlock()

	if isNews(ctx, err, m.networkErr) {
		m.Log.Error("cannot configure the cluster network", "err", err)
	}

	if isNews(ctx, routeErr, m.routeErr) {
		m.Log.Error("other nodes cannot reach this one", "err", routeErr)
	}

	m.configured = network.Position
	m.networkErr = err
	m.routeErr = routeErr
}

func (m *Member) isolate(ctx context.Context, network clusterapi.Network) error {
	return m.Manager.Isolate(ctx, func(p *isolation.Policy) { p.SetCluster(m.Subnet, network) })
}

// PolicyChanged tells the Member that the host's isolation policy has changed. It does not block.
func (m *Member) PolicyChanged(policy *isolation.Policy) {
	internal := slices.SortedFunc(maps.Values(policy.Internal()), netip.Addr.Compare)

	m.mu.Lock()
	defer m.mu.Unlock()

	if !slices.Equal(internal, m.internal) {
		m.internal = internal
		m.wakeProxy.Notify()
	}
}

// isNews reports whether an error is worth logging: it differs from the previous error, and no shutdown is in progress.
func isNews(ctx context.Context, err, previous error) bool {
	return err != nil && ctx.Err() == nil && report.OneLine(err) != report.OneLine(previous)
}

// syncProxy sends new endpoints to the proxy until ctx is done, without waiting for the host's network to be
// configured. It also updates the proxy every second, which restarts a proxy that has died.
func (m *Member) syncProxy(ctx context.Context) {
	for m.wakeProxy.Wait(ctx, time.Second) == nil {
		m.updateProxy(ctx)
	}
}

func (m *Member) updateProxy(ctx context.Context) {
	m.mu.Lock()
	network := m.state.Network
	configured := m.configured
	internal := m.internal
	m.mu.Unlock()

	if !network.ServiceCIDR.IsValid() {
		return
	}

	config := proxy.Config{
		Services: network.Services,
		DNS:      netip.AddrPortFrom(clusterapi.DNSAddress(network.ServiceCIDR), cmp.Or(m.relayPort(), dnsPort)),
		Gateway:  m.gateway(),
		Port:     m.relayPort(),
		Internal: internal,
	}

	problems, err := m.Proxy.Update(ctx, config)
	if len(problems) > 0 && configured != network.Position {
		return // the host may not have the new virtual IPs yet
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	if isNews(ctx, err, m.proxyErr) {
		m.Log.Error("cannot serve virtual IPs", "err", err)
	}
	if err == nil {
		m.served = configured // report the kernel's version, which may be older than the proxy's
	}

	m.serviceProblems = problems
	m.proxyErr = err
}
