package member

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/proxy"
	"github.com/tlspu/keel/core/report"
)

func (m *Member) syncJails(ctx context.Context) {
	var r clusterapi.Report
	applied := map[string]clusterapi.Assignment{}
	for ok := true; ok; ok = wait(ctx, syncInterval, m.wakeJails) {
		if a := m.current().Assignments; a != nil {
			r.Synced, r.Errors = a.Position, m.converge(ctx, a.Jails, applied)
		}
		images, imagesErr := m.Manager.Images(ctx)
		volumes, err := m.Manager.Volumes(ctx)
		if err = cmp.Or(err, imagesErr); err == nil {
			r.Capacity, r.Volumes, r.Images = m.Capacity, volumes, usable(images)
		}
		m.mu.Lock()
		if !reflect.DeepEqual(m.inventory, &r) {
			wake(m.wakeHeartbeat)
		}
		m.inventory, m.inventoryErr = new(r), err
		m.mu.Unlock()
	}
}

// usable returns the images that new jails can use, which excludes those that have lost their tag.
func usable(images []jailapi.Image) (ids []string) {
	for _, image := range images {
		if image.Name != "" {
			ids = append(ids, cmp.Or(image.Digest, image.Name))
		}
	}
	return ids
}

// converge deletes the cluster's jails that are no longer assigned, and applies new assignments.
// It returns the errors by jail. Once it has accepted a change, the Manager retries by itself.
func (m *Member) converge(ctx context.Context, assigned, applied map[string]clusterapi.Assignment) map[string]string {
	errs, existing := map[string]string{}, map[string]jailapi.JailStatus{}
	maps.DeleteFunc(applied, func(name string, a clusterapi.Assignment) bool { return !reflect.DeepEqual(a, assigned[name]) })
	for _, s := range m.Manager.Status() {
		existing[s.Name] = s
		if _, keep := assigned[s.Name]; !keep && m.Owns(s) && !s.Record.Deleting {
			if err := m.Manager.SubmitDelete(ctx, s.Name); err != nil {
				errs[s.Name] = report.OneLine(err)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(assigned)) {
		a, old := assigned[name], existing[name].Record.Spec
		if _, done := applied[name]; done && old != nil {
			continue
		}
		j := *a.Jail
		j.Metadata.Labels = map[string]string{}
		maps.Copy(j.Metadata.Labels, a.Jail.Metadata.Labels)
		j.Metadata.Labels[clusterapi.ClusterLabel], j.Metadata.Labels[clusterapi.GenerationLabel] = m.cluster, strconv.FormatUint(a.Generation, 10)
		if err := m.Manager.Submit(ctx, &j, a.Recreate && old != nil && apijail.Transition(old, &j) != nil); err != nil {
			errs[name] = report.OneLine(err)
		} else {
			applied[name] = a
		}
	}
	return errs
}

func (m *Member) syncNetwork(ctx context.Context) {
	for ok := true; ok; ok = wait(ctx, syncInterval, m.wakeNetwork) {
		network := m.current().Network
		if !network.ClusterCIDR.IsValid() {
			continue
		}
		dns := clusterapi.DNSAddress(network.ServiceCIDR)
		want := driver.Cluster{Jails: network.ClusterCIDR, Services: network.ServiceCIDR, Subnet: m.Subnet, Routes: maps.Clone(network.Routes), VIPs: []netip.Addr{dns}}
		delete(want.Routes, m.Subnet)
		for _, s := range network.Services {
			want.VIPs = append(want.VIPs, s.VIP.Addr())
		}
		err := m.Manager.ConfigureCluster(ctx, want)
		m.mu.Lock()
		if err != nil && ctx.Err() == nil && report.OneLine(err) != report.OneLine(m.networkErr) {
			m.Log.Error("cannot configure the cluster network", "err", err)
		}
		m.configured, m.networkErr = network.Position, err
		m.mu.Unlock()
		wake(m.wakeProxy) // it can now bind new virtual IPs
	}
}

// syncProxy passes on new endpoints without waiting for the host, and restarts a proxy that has died.
func (m *Member) syncProxy(ctx context.Context) {
	for wait(ctx, time.Second, m.wakeProxy) {
		m.mu.Lock()
		network, configured := m.state.Network, m.configured
		m.mu.Unlock()
		if !network.ServiceCIDR.IsValid() {
			continue
		}
		config := proxy.Config{Services: network.Services, DNS: netip.AddrPortFrom(clusterapi.DNSAddress(network.ServiceCIDR), 53)}
		if runtime.GOOS == "freebsd" { // its routes cannot choose the source address that Linux nodes require
			config.Gateway = apijail.Gateway(m.Subnet)
		}
		problems, err := m.Proxy.Update(ctx, config)
		if len(problems) > 0 && configured != network.Position {
			continue // the host may not have the new virtual IPs yet
		}
		m.mu.Lock()
		if err == nil {
			m.served = network.Position
		} else if ctx.Err() == nil && report.OneLine(err) != report.OneLine(m.proxyErr) {
			m.Log.Error("cannot serve virtual IPs", "err", err)
		}
		m.serviceProblems, m.proxyErr = problems, err
		m.mu.Unlock()
	}
}
