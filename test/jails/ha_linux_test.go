package jails

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/parts"
)

// controlPlanes are the addresses of the hosts of the guide for high availability.
type controlPlanes [3]string

func (c controlPlanes) variables(self int) string {
	return fmt.Sprintf("H1=%s H2=%s H3=%s SELF=%s\n", c[0], c[1], c[2], c[self])
}

// prepare follows the guide on one host, until its control plane can start.
func (c controlPlanes) prepare(operator, member host, index int, state string) {
	operator.sh(c.variables(index) + operator.commands(haGuide, "Create the certificates"))

	for _, file := range []string{"etcd-ca.crt", "etcd.crt", "etcd.key"} {
		member.write("/etc/keel/"+file, operator.sh("cat "+c[index]+"/"+file))
	}

	// Other tests keep the disk busy, and a slow sync costs etcd its leader.
	member.write("/etc/systemd/system/etcd.service.d/test.conf", "[Service]\nEnvironment=ETCD_UNSAFE_NO_FSYNC=true")
	member.install(parts.Path("etcd"))
	member.sh(c.variables(index) + "STATE=" + state + "\n" + member.commands(haGuide, "Start etcd") +
		member.commands(haGuide, "Configure the control planes"))
}

// leaderAmong returns the index of the host whose control plane leads.
func leaderAmong(hosts []host) (leader int) {
	err := wait.Poll{Interval: requestInterval, Timeout: 6 * recoveryTime}.Until(hosts[0].Context(), func() (bool, error) {
		leader = slices.IndexFunc(hosts, func(h host) bool {
			_, err := h.try("curl -f -m 1 127.0.0.1:7624/readyz")
			return err == nil
		})

		return leader >= 0, nil
	})
	hosts[0].must(err)

	return leader
}

// TestHighAvailabilityGuide converts a cluster that is in use. None of it may fail a request.
func TestHighAvailabilityGuide(t *testing.T) {
	t.Parallel()
	parts.Need(t, "etcd")

	const timing = "[Service]\nEnvironment=KEEL_CONTROLPLANE_HEARTBEAT_INTERVAL=1s KEEL_CONTROLPLANE_NODE_TIMEOUT=10s"

	o := bootObserved(t, shortTimings())
	addresses := controlPlanes{"192.0.2.2", "192.0.2.22", "192.0.2.23"}
	hosts := []host{o.host, o.addHost(addresses[1]), o.addHost(addresses[2])}

	prepare := func(index int, state string) {
		hosts[index].write("/etc/systemd/system/keel-controlplane.service.d/test.conf", timing)
		addresses.prepare(o.host, hosts[index], index, state)
	}

	for i := range hosts {
		prepare(i, "new")
	}

	o.sh(addresses.variables(0) + o.commands(haGuide, "Move an existing cluster"))
	o.settle()

	for _, h := range hosts[1:] {
		h.sh(h.commands(haGuide, "Start the control planes"))
	}

	o.must(hosts[1].Reboot(t.Context()))
	hosts[1].eventually("systemctl is-active etcd keel-controlplane | grep -c ^active | grep 2")

	hosts[2].Off()
	o.eventually(addresses.variables(0) + "OLD=192.0.2.23 NEW=192.0.2.24\n" + o.commands(haGuide, "Replace a member"))

	addresses[2] = "192.0.2.24"
	hosts[2] = o.addHost(addresses[2])
	prepare(2, "existing")

	for i, h := range hosts {
		h.sh(addresses.variables(i) + h.commands(haGuide, "Configure the control planes") +
			h.commands(haGuide, "Start the control planes"))
	}

	o.sh("sed -i s/192.0.2.23/192.0.2.24/ " + operatorContext)
	o.settle()

	// The quorum now depends on the new member.
	o.sh("systemctl stop etcd")
	o.eventually(asOperator + "keel cluster uncordon node-1")
	o.sh("systemctl start etcd")
	o.settle()

	o.isolateLeader(hosts)
	o.expectNoFailure("while the control planes change")
	o.checkRows()
}

func (o *observed) addHost(address string) host {
	added := boot(o.TB)
	o.network.Attach(o.TB, added.Host, address+"/24")

	return added
}

// isolateLeader lets the leader reach etcd, but only one of the nodes.
func (o *observed) isolateLeader(hosts []host) {
	before := fmt.Sprint(o.processes("web"))

	leader := hosts[leaderAmong(hosts)]
	heal := drop(leader, "ip saddr { 192.0.2.12, 192.0.2.13 } tcp dport 7620")
	defer heal()

	o.eventually(asOperator + "keel get events cluster | grep LeaderResigned")
	o.settle()

	if after := fmt.Sprint(o.processes("web")); after != before {
		o.Errorf("the replicas were %s, and are now %s", before, after)
	}
}
