package jails

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"
	"syscall"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

// rentedNetwork has no common segment, and drops foreign sources.
func rentedNetwork(t testing.TB) *machine.Switch { return machine.NewRouter(t, "192.0.2.254/24") }

// installWireGuard is for a kernel without it.
func (h host) installWireGuard() {
	parts.Need(h.TB, "wireguard-go")

	h.install(parts.Dir("wireguard-go") + "/usr/bin/wireguard-go")
	h.write("/etc/tmpfiles.d/tun.conf", "d /dev/net\nc /dev/net/tun 0666 - - - 10:200\n")
	h.sh("systemd-tmpfiles --create tun.conf")
}

// forbidPlaintext fails the test if the network sees one of the texts, or an address of a jail or a Service.
func forbidPlaintext(t testing.TB, network *machine.Switch, texts ...string) {
	inner := netip.MustParsePrefix("10.78.0.0/15")
	encrypted := 0
	leaks := 0

	t.Cleanup(func() {
		if t.Logf("the capture has %d packets of WireGuard, and %d in the clear", encrypted, leaks); encrypted == 0 {
			t.Fail()
		}
	})

	network.Capture(t, func(packet []byte) {
		leaked := slices.ContainsFunc(texts, func(text string) bool { return bytes.Contains(packet, []byte(text)) })

		if len(packet) >= 28 && packet[0] == 0x45 { // IPv4
			leaked = leaked || inner.Contains(netip.AddrFrom4([4]byte(packet[16:])))

			if packet[9] == syscall.IPPROTO_UDP && binary.BigEndian.Uint16(packet[22:]) == 7621 {
				encrypted++
			}
		}

		if leaked {
			if leaks++; leaks <= 3 {
				t.Errorf("in the clear: %.24x %.200q", packet, packet)
			}
		}
	})
}

// A mesh has a replica of web on each node, and a client on node-1. node-3 advertises its IPv6 address.
type mesh struct{ cluster }

func (m mesh) awaitMessage(node, pattern string) {
	m.Helper()
	m.eventually(asOperator + "keel get nodes " + node + " | tee /dev/stderr | grep -E '" + pattern + "'")
}

func (m mesh) awaitHealth() {
	m.Helper()
	m.eventually(asOperator + "test $(keel get nodes | grep -c 'Alive.* -$') = 3")
	m.nodes[0].eventually(reachAll)
}

func TestMesh(t *testing.T) {
	t.Parallel()

	m := mesh{bootClusterOn(t, rentedNetwork(t))}
	m.write("/etc/keel/keel.yaml", `controlplane: {advertise-addr: ["192.0.2.2:7620"], heartbeat-interval: 500ms, network: wireguard}`)
	m.sh("systemctl enable --now keel-controlplane")
	m.eventually(asOperator + "keel get nodes")

	for _, node := range m.nodes {
		node.installWireGuard()
	}

	m.nodes[2].write("/etc/systemd/system/keel-jail-agent.service.d/test.conf",
		"[Service]\nEnvironment=KEEL_JAIL_AGENT_ADVERTISE_ADDR=[2001:db8::13]:7621")

	m.nodes[0].fails("ip route add 10.0.0.0/8 dev eth0; timeout 20 keel jail-agent --join 192.0.2.2:7620 --token "+m.sh(asOperator+"keel cluster token"),
		"route to 10.0.0.0/8 overlaps cluster-cidr")
	m.nodes[0].sh("ip route del 10.0.0.0/8")

	forbidPlaintext(t, m.network, "version-1", "precious")
	m.deploy("192.0.2.2:7620")

	for _, step := range []func(){m.mtu, m.blockedPort, m.lostTunnel, m.withoutControlPlane, m.clone, m.newKey, m.newAddress} {
		step()
		m.awaitHealth()
	}

	m.revokeAfterRestore()
}

// revokeAfterRestore expects even nodes that await approval to drop their peer.
func (m mesh) revokeAfterRestore() {
	m.sh(asOperator + `keel cluster export old; keel delete jail/chatter --wait
		systemctl stop keel-controlplane; rm /var/db/keel-controlplane/cluster.db
		keel cluster import old; systemctl start keel-controlplane`)
	m.awaitMessage("node-1", "AwaitingApproval")

	ping := "busybox ping -c 1 -W 1 " + m.nodes[0].addressOfJail("client")
	m.nodes[2].sh(ping)
	m.sh(asOperator + "keel cluster revoke node-3")
	m.nodes[2].eventually("! " + ping)

	m.eventually(asOperator + "keel cluster declare-lost node-3; keel cluster approve node-1 node-2")
	m.awaitMessage("node-1", "Alive")
	m.nodes[2].fails(ping, "100% packet loss")
}

func (m mesh) mtu() {
	const mtu = "keel exec client -- ip link show eth0 | grep mtu."

	m.nodes[0].sh(mtu + "1420")
	m.nodes[2].sh("keel exec db-0 -- sh -c 'yes precious | head -c 500000 >/data/large'")

	defer drop(m.nodes[0], "iifname eth0 meta length gt 1400 meta l4proto udp")()
	m.awaitMessage("node-1", "large packets are lost")

	for _, node := range m.nodes {
		node.sh("ip link set eth0 mtu 1400")
	}

	m.nodes[0].eventually(mtu + "1320")
	m.awaitHealth()
	m.nodes[0].prints("keel exec client -- timeout 20 wget -qO- http://db:8080/large | wc -c", "^500000$")
}

func (m mesh) blockedPort() {
	defer drop(m.nodes[1], "udp dport 7621")()

	m.awaitMessage("node-1", "cannot reach the jails of node-2: .*open UDP port 7621")
	m.fails(asOperator+"keel apply -f web.yaml --wait --timeout 1s", "cannot reach the jails")
	m.nodes[0].sh("keel exec client -- sh -ec 'for i in 1 2 3; do timeout 9 wget -qO- http://web; done'")
}

func (m mesh) lostTunnel() {
	first := m.nodes[0]
	db := m.nodes[2].addressOfJail("db-0")
	request := "nsenter -n -t " + first.sh("keel get jails client -o yaml | awk '/^pid/{print $2}'") + " curl -sS -m 2 " + db + ":8080/row"

	first.prints("systemctl stop keel-jail-agent; "+request, "precious")
	first.fails("ip link del wg-keel; "+request, "curl:")
	first.fails("ip route add "+db+" via 192.0.2.254 dev eth0 onlink; "+request, "curl:")
	first.sh("ip route del " + db + "; systemctl start keel-jail-agent")
}

// withoutControlPlane reboots a node with a jail that sends from its first moment.
func (m mesh) withoutControlPlane() {
	chatter := "while :; do timeout 1 nslookup precious " + m.nodes[2].addressOfJail("db-0") + "; sleep 1; done"
	m.sh(asOperator + m.declare("chatter", chatter, `image: "`+registry+`/library/busybox:1"`) + " --node node-1 --wait")

	m.sh("systemctl stop keel-controlplane")
	m.must(m.nodes[0].Reboot(m.Context()))
	m.nodes[0].sh("ip link set eth0 mtu 1400")
	m.nodes[0].eventually(reachAll)
	m.sh("systemctl start keel-controlplane")
}

// clone starts a copy of node-2 while the control plane is away.
func (m mesh) clone() {
	clone := boot(m.TB)
	defer clone.Off()

	m.network.Attach(m.TB, clone.Host, "192.0.2.14/24")
	clone.installWireGuard()

	for _, path := range []string{"/etc/keel/keel.yaml", "/etc/keel/ca.pem", "/var/db/keel/cluster-credentials.json", "/var/db/keel/cluster-state.json"} {
		clone.write(path, m.nodes[1].sh("cat "+path))
		clone.sh("chmod 600 " + path)
	}

	const logs = "journalctl -u keel-jail-agent | grep "

	m.sh("systemctl stop keel-controlplane")
	clone.sh("systemctl start keel-jail-agent")
	clone.eventually(logs + "'may be a clone'; " + logs + "'heartbeat failed'")
	m.nodes[0].sh(reachAll)

	m.sh("systemctl start keel-controlplane")
	clone.eventually(logs + "'is a clone of node node-2'")
	clone.fails("ip route | grep wg-keel", "^$")
	clone.fails("keel cluster join 192.0.2.2 --token "+m.sh(asOperator+"keel cluster token"), "a copy of the keys")
}

// newKey follows the guide on a node that keel cluster join has set up.
func (m mesh) newKey() {
	const token = asOperator + "keel cluster token --node node-2"

	join := "keel cluster join 192.0.2.2 --token " + m.sh(token)
	m.nodes[1].sh(join)
	m.nodes[1].fails(join+" --node-id other", "has already joined as the node node-2")

	m.sh(asOperator + "keel cluster revoke node-2")
	m.nodes[1].fails(join, "revoked")
	m.nodes[1].sh("systemctl stop keel-jail-agent; rm /var/db/keel/cluster-credentials.json; keel cluster join 192.0.2.2 --token " + m.sh(token))
	m.sh(asOperator + "keel rollout restart service/web; keel rollout status service/web")
}

func (m mesh) newAddress() {
	m.network.IP(m.TB, "route add 192.0.2.22 dev port2")
	m.nodes[1].sh("ip address add 192.0.2.22 dev eth0; ip address del 192.0.2.12/32 dev eth0")
	m.awaitMessage("node-2 -o wide", "Alive.*192.0.2.22:7621")
	m.awaitHealth()

	// It also starts with that address while it has no way to the control plane.
	m.nodes[1].sh("ip route add unreachable 192.0.2.2; systemctl restart keel-jail-agent; keel get jails; ip route del 192.0.2.2")
}

// The remedy that the nodes suggest works on a running cluster.
func TestMesh_replacesRoutesThatTheNetworkDrops(t *testing.T) {
	t.Parallel()

	m := mesh{bootCluster(t)}
	m.write("/etc/keel/keel.yaml", "controlplane:\n  advertise-addr: [192.0.2.2:7620]\n  heartbeat-interval: 500ms\n")
	m.sh("systemctl start keel-controlplane")
	m.deploy("192.0.2.2:7620")
	m.awaitHealth()

	if _, err := m.try("ip link add test type wireguard"); err != nil {
		m.fails("systemctl stop keel-controlplane; timeout 20 keel controlplane --network wireguard", "node-1 would be partitioned.*install")
		m.sh("systemctl start keel-controlplane")
	}

	for _, node := range m.nodes {
		node.installWireGuard()
		node.sh("systemctl restart keel-jail-agent")
		drop(node, "iifname eth0 ip saddr 10.78.0.0/16")
	}

	for _, node := range []string{"node-1", "node-2", "node-3"} {
		m.awaitMessage(node, "cannot reach the jails of node-., node-.: .*set network: wireguard")
	}

	m.sh("echo '  network: wireguard' >>/etc/keel/keel.yaml; systemctl restart keel-controlplane")
	m.awaitHealth()

	m.sh("sed -i s/wireguard/routed/ /etc/keel/keel.yaml; systemctl restart keel-controlplane")

	for _, node := range m.nodes {
		node.sh("nft delete table inet fault")
		node.eventually("! { ip link show wg-keel || pgrep wireguard-go; }")
	}

	m.awaitHealth()
}

// The guest has no wireguard-go. Its second node is in namespaces, and is reached over IPv6.
func TestSoakMesh_inTheKernel(t *testing.T) {
	t.Parallel()

	machine.RunGuest(t, parts.Keel(t), `
export GOGC=400
trap 'tail -n 8 *.log; keel get nodes; keel get jails' EXIT
retry() { for _ in $(seq 60); do "$@" && return; sleep 2; done; false; }
ip() { busybox ip "$@"; }
mkdir -p image/bin; cp /bin/busybox image/bin; seq 100000 >image/page; tar -C image -cf image.tar .

unshare -n -m sh -c 'mount -t tmpfs run /run; touch apart; exec sleep 1d' &
other=$!
there() { nsenter -t $other -n -m -w "$@"; }
retry test -e apart
there sh -c 'echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad'
echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
ip link add type veth
ip link set veth1 netns $other
ip link set veth0 up; ip addr add 2001:db8::1/64 dev veth0
there sh -ec 'busybox ip link set lo up; busybox ip link set veth1 up; busybox ip addr add 2001:db8::2/64 dev veth1'

server=[2001:db8::1]:7620
keel controlplane --network wireguard --advertise-addr $server --node-timeout 2m >controlplane.log 2>&1 &
export KEEL_CONTEXT=/var/db/keel-controlplane/operator.json
retry keel get nodes
keel jail-agent --node-id a --join $server --token $(keel cluster token) >a.log 2>&1 &
there keel jail-agent --node-id b --state-dir /var/db/b --join $server --token $(keel cluster token) >b.log 2>&1 &
retry env KEEL_CONTEXT= keel image import base/busybox image.tar

echo '{apiVersion: keel/v1, kind: Service, metadata: {name: web}, spec: {replicas: 1, port: 80, minReadySeconds: 0, template: {
image: base/busybox, command: [/bin/busybox, httpd, -f], resources: {cpu: 0.5, memory: 64M}, restartPolicy: Always}}}' >web.yaml
retry keel apply -f web.yaml
keel rollout status service/web
url=http://$(keel get services | awk '/^web/ { print $4 }')/page
fetch() { there timeout 10 busybox wget -qO- $url | cmp - image/page; }
gone() { ! fetch; }

retry fetch
grep DEVTYPE=wireguard /sys/class/net/wg-keel/uevent
test $(cat /sys/class/net/wg-keel/statistics/tx_bytes) -gt $(wc -c <image/page)
ip link del wg-keel
retry fetch
retry sh -c "keel get nodes | grep -c 'Alive.* -$' | grep 2"
keel cluster revoke b
retry gone`)
}
