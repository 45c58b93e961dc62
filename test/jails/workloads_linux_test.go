package jails

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

// TestWorkloads follows the tutorial, and attacks the host in between.
func TestWorkloads(t *testing.T) {
	t.Parallel()
	node, network := boot(t), machine.NewSwitch(t, "192.0.2.254/24")
	network.Attach(t, node.Host, "192.0.2.1/24")
	peer := startRegistry(node, network, "postgres:15.7", "postgres:15.8")

	large := node.layerOf(program("large", strings.Repeat("#", 12<<20)))
	pushLayers(peer, network, "library/postgres:larger", images["postgres"].config, node.baseLayer("postgres"), large)

	node.write("/etc/keel/keel.yaml", "jail-agent: {registry-ca: /etc/keel/ca.pem, restrict: all, allow-host-path: [/srv]}")
	node.fails("mv /usr/sbin/runc /usr/bin/crun .; keel jail-agent preflight", "install the package runc")
	node.sh("mv runc /usr/sbin; mv crun /usr/bin")
	node.follow("", jailTutorial, "Start the agent")
	node.follow("", jailTutorial, "Serve a page")
	peer.prints(getPage, "^Hello from a jail$")
	node.follow("", jailTutorial, "Run a database")
	node.follow("", jailTutorial, "Make a mistake")
	node.sh("zcat /images/busybox.tar.gz | xz -0 >base.txz; keel image import base/busybox base.txz")

	const pids = "keel get jails nginx -o yaml | grep ^pid; keel get jails postgres -o yaml | grep ^pid"
	before := node.sh(pids)
	for _, tt := range []struct {
		name string
		test func(node, peer host)
	}{{"process", testProcess}, {"network", testNetwork}, {"limits", testLimits}, {"lifecycle", testLifecycle}, {"images", testImages}} {
		t.Run(tt.name, func(t *testing.T) {
			node := host{t, node.Host}
			defer node.sh(`for f in *.yaml; do keel delete -f $f --wait || test $? = 30; rm $f; done`)
			tt.test(node, host{t, peer.Host})
		})
	}
	node.sh("systemctl kill --kill-whom main -s KILL keel-jail-agent; mv /usr/bin/keel old; install old /usr/bin/keel; rm old; systemctl restart keel-jail-agent")
	node.eventually("keel get jail/postgres | grep true")
	node.prints(pids, "^"+before+"$")

	const hasRow = `keel exec postgres -- psql -c "table notes" | grep hello`
	node.sh(hasRow + "; pkill -KILL -x postgres")
	node.eventually(hasRow)
	if out := node.follow("", jailTutorial, "Update the image"); !strings.Contains(out, "hello") {
		t.Errorf("the row is gone:\n%s", out)
	}
	node.prints("keel exec postgres -- env", "TAG=postgres:15.8")
	node.prints("sed s/15.7/15.8/ /usr/share/keel/examples/jails/postgres.yaml | keel apply -f - --recreate", "^unchanged")
	node.fails("(keel get -o yaml; journalctl; ps axww) | grep change-[m]e", "^$")

	node.must(node.Reboot(t.Context())) // a power cut
	node.eventually(hasRow)
	peer.eventually(getPage)

	// A clean shutdown waits for a workload that is slow to stop.
	node.sh(node.declare("slow", "trap 'sleep 2; echo stopped gracefully; exit' TERM; touch /up; sleep 1d & wait", "readinessProbe: {exec: {command: [test, -e, /up]}, timeoutSeconds: 9}") + " --wait")
	node.shutDown()
	node.must(node.Reboot(t.Context()))
	node.eventually(hasRow)
	node.prints("keel logs slow; keel delete jail/slow --wait", "stopped gracefully")

	node.follow("", jailTutorial, "Clean up")
	node.prints(machine.JailLeaks, "^$")
}

const getPage = "curl -fsS -m 2 http://192.0.2.1:8080/"

func testProcess(node, _ host) {
	node.sh("mkdir /srv/shared; echo host >/srv/shared/file")
	node.sh(node.declare("app", "sleep 1d", `image: "`+registry+`/library/busybox:1"`, "env: [{name: A, value: b}]", "dnsConfig: {nameservers: [192.0.2.53]}",
		`files: [{path: /etc/app/key, content: "\tsecret\n", sensitive: true}]`,
		"volumes: [{name: new, mountPath: /data, size: 1M}, {name: seeded, mountPath: /bin, size: 9M}, {name: h, mountPath: /h, hostPath: /srv/shared, readOnly: true}]"))
	node.prints(`keel exec app -- sh -ec 'echo $(id -un) $PWD $A $(stat -c %a /etc/app/key) $(cat /etc/app/key /h/file /etc/resolv.conf); touch /data/x'`,
		"^nobody /tmp b 600 secret host nameserver 192.0.2.53$")
	node.fails("keel exec app -- touch /h/x", "Read-only")
	node.fails("keel exec app -- touch /etc/app/key", "Read-only")
	node.prints("keel diff -f app.yaml", "not compared .*does not enforce disk quotas")
	node.fails("setpriv --reuid 65534 ls /var/db/keel/data", "Permission denied")

	node.sh(node.declare("root", "sleep 1d"))
	node.prints("keel exec root -- grep Seccomp: /proc/1/status", "2$")
	for _, attack := range []string{"mount -t tmpfs x /tmp", "mknod /tmp/disk b 254 0", "ip link set eth0 down", "unshare -U true", "touch /dev/init"} {
		node.fails("keel exec root -- "+attack, "not permitted|permission denied|Read-only")
	}
	node.fails(node.declare("etc", "true", "volumes: [{name: h, mountPath: /h, hostPath: /etc}]"), "--allow-host-path")
	node.fails(node.declare("nouser", "true", "user: nosuch"), "unable to find user nosuch")
}

func testNetwork(node, peer host) {
	peer.sh(`systemd-run socat TCP-LISTEN:7,fork 'SYSTEM:printenv SOCAT_PEERADDR'; ip route add 10.77.0.0/22 via 192.0.2.1`)
	node.sh(node.declare("near", "sleep 1d", "ports: [{containerPort: 53, hostPort: 5353, protocol: UDP, hostIP: 192.0.2.1}]"))
	node.sh(node.declare("far", "sleep 1d", "network: {bridge: keel1, address: 10.78.0.2/24}"))
	node.sh("systemd-run -u echo nsenter --net=/run/keel-jails/jails/keel-near/netns socat UDP-RECVFROM:53,fork EXEC:cat")
	peer.eventually("echo ping | socat - UDP:192.0.2.1:5353 | grep ping")
	node.sh("systemctl stop echo")
	const fetch = " -- timeout 2 wget -qO- "
	// br_netfilter, which Docker and Kubernetes load, sends bridged packets through the rules too.
	for _, bridged := range []string{"0", "1"} {
		node.sh("sysctl -e net.bridge.bridge-nf-call-iptables=" + bridged)
		node.eventually("keel exec near -- sh -c 'sleep 1 | nc 192.0.2.2 7' | grep -x 192.0.2.1")
		node.prints("keel exec near"+fetch+"10.77.0.2", "Hello")
		for _, jail := range []string{"near", "far", "nginx"} {
			node.prints("keel exec "+jail+fetch+"192.0.2.1:8080", "Hello")
		}
	}
	node.prints(getPage, "Hello")
	for _, damage := range []string{"nft flush ruleset", "nft insert rule ip keel-jails forward drop", "sysctl net.ipv4.conf.eth0.forwarding=0", "ip link del keel0"} {
		node.sh(damage + "; keel apply -f /usr/share/keel/examples/jails/nginx.yaml")
		peer.eventually(getPage)
	}
	node.fails("keel exec far"+fetch+"10.77.0.2", "^$")
	peer.fails("curl -sS -m 2 10.77.0.2", "timed out|Timeout")
	node.fails(node.declare("lan", "true", "network: {address: 192.0.2.50/24}"), "overlaps .* interface eth0")
	node.fails(node.declare("port", "true", "ports: [{containerPort: 1, hostPort: 7623}]"), "address already in use")
}

func testLimits(node, _ host) {
	node.fails(node.declare("hog", "exec dd if=/dev/zero of=/dev/null bs=200M", "restartPolicy: Never")+" --wait", `status 137 \(OOMKilled\)`)
	node.sh(node.declare("bomb", "(for i in $(seq 500); do sleep 1d & done); while :; do :; done", "resources: {cpu: 0.1, memory: 64M, pids: 32}"))
	node.eventually(`keel logs bomb | grep "can't fork"`)
	node.eventually("grep 'nr_throttled [1-9]' $(find /sys/fs/cgroup -path '*/keel-bomb/cpu.stat')")
}

func testLifecycle(node, _ host) {
	node.fails(node.declare("late", "sleep 3; echo broken; exit 3")+" --wait", `status 3: broken \(see keel logs late\)`)
	node.fails(node.declare("late", "echo $P; exit 4", "env: [{name: P, value: x, sensitive: true}]")+" --wait", `status 4 \(see keel logs late\)`)
	node.fails(node.declare("typo", "/bin/ngnix")+" --wait", "status 127: .*ngnix: not found")
	node.prints(node.declare("job", "seq 3", "restartPolicy: OnFailure")+" --wait; keel start job --wait; keel logs job --tail 4", "job\n3\n1\n2\n3$")
	node.prints(node.declare("title", `printf 'a\tb\033]0;x\007\n'`, "restartPolicy: OnFailure")+" --wait; keel logs title; script -qec 'keel logs title' /dev/null",
		"a\tb\x1b]0;x\a\n"+`a\tb\\x1b]0;x\\a$`)

	node.sh(node.declare("deaf", "trap '' TERM; exec sleep 4321", "stopGracePeriod: 1s"))
	node.eventually("pgrep -fx 'sleep 4321'")
	node.prints("keel stop deaf; keel apply -f deaf.yaml; keel get jail/deaf; ! pgrep -fx 'sleep 4321'", "Stopped")
	node.prints("keel start deaf; keel restart deaf; keel get jail/deaf", "Running")

	node.fails(node.declare("sick", "sleep 1d", "readinessProbe: {tcpSocket: {port: 80}}")+" --wait --timeout 3s", "readiness probe failed: .*refused")
	node.fails(node.declare("sick", "httpd -f", "livenessProbe: {httpGet: {port: 80, path: /none}, periodSeconds: 1}")+" --wait", "liveness probe failed: HTTP status 404")
}

func testImages(node, peer host) {
	const image = registry + "/library/postgres:larger"
	node.fails(node.declare("missing", "true", `image: "`+registry+`/none"`), "MANIFEST_UNKNOWN")
	node.fails("keel image rm "+registry+"/library/nginx:1.27", "in use.*nginx")
	node.fails("sed s/1.27/0.0/ /usr/share/keel/examples/jails/nginx.yaml | keel apply -f - --recreate", "MANIFEST_UNKNOWN")

	const stall = "nft 'add table stall; add chain stall out { type filter hook output priority 0; }; " +
		"add rule stall out tcp sport 5000 quota over 4 mbytes drop'"

	// Both tags have the same layer, which is far larger than that.
	peer.sh(stall)
	node.prints("keel image pull "+registry+"/library/postgres:15.8 >/dev/null 2>&1; keel image prune; keel image prune",
		`(?s)deleted +image/\S+/postgres:15.8.*\nnothing to delete$`)
	node.sh("keel image pull " + registry + "/library/busybox:1")

	// Stall the download of a new layer halfway, and kill the agent. Without a login, the client leaves the pull to it.
	peer.sh("nft delete table stall; " + stall)
	node.fails("sed s/15.7/larger/ /usr/share/keel/examples/jails/postgres.yaml | HOME=/ keel apply -f - --recreate --timeout 3s", "pulling .* MiB")
	node.eventually("ls /var/db/keel/data/.tmp/*/large")
	node.sh(node.declare("meanwhile", "sleep 1d") + "; keel apply -f /usr/share/keel/examples/jails/postgres.yaml")
	node.sh("systemctl kill --kill-whom main -s KILL keel-jail-agent; systemctl restart keel-jail-agent")
	peer.sh("nft delete table stall")
	node.eventually("! ls /var/db/keel/data/.tmp | grep .")
	node.prints("keel image list | grep -c sha256", "^3$")
	node.sh("find /var/db/keel/images/blobs -type f -size +0 | grep .")

	node.sh("mount -t tmpfs -o size=1m full /var/db/keel/data/.tmp")
	node.fails("keel image pull "+image, "no space left")
	node.sh("umount /var/db/keel/data/.tmp")
	node.prints("keel image pull "+image+"; keel image pull "+image+"; keel image rm "+image, `(?m)^changed .*\nunchanged .*\ndeleted`)
}

// The booted hosts share this machine's cgroup version. The guest always has v2, and Debian's kernel, whose drivers
// are modules.
func TestGuest_limitsAndUserNamespaces(t *testing.T) {
	t.Parallel()
	parts.Need(t, "root", "guest-root")
	machine.RunGuest(t, parts.Keel(t), `
test "$(stat -f -c %T /sys/fs/cgroup)" = cgroup2fs
export GOGC=400
keel jail-agent --log-level warn --min-ready 5m &
until test -S /run/keel/jail-agent.sock; do sleep 1; done
tar -ch /bin/busybox | keel image import base/busybox -
declare() {
	echo "{apiVersion: keel/v1, kind: Jail, metadata: {name: $1}, spec: {image: base/busybox, restartPolicy: Never,
  command: [/bin/busybox, sh, -c, '$2'], resources: {cpu: 0.5, memory: 32M, pids: 32}}}" >"$1.yaml"
}
declare hog 'exec dd if=/dev/zero of=/dev/null bs=100M'
declare bomb '(for i in $(seq 99); do sleep 1d & done); while :; do :; done'
keel apply -f hog.yaml --wait | tee /dev/stderr | grep OOMKilled
declare limits 'cd /sys/fs/cgroup; cat memory.max cpu.max'
keel apply -f limits.yaml --wait
test "$(keel logs limits | xargs)" = '33554432 50000 100000'
keel apply -f bomb.yaml
until grep "can't fork" /var/db/keel/run/keel-bomb/output && grep 'nr_throttled [1-9]' /sys/fs/cgroup/keel-jails/keel-bomb/cpu.stat; do sleep 1; done
keel delete jail/bomb jail/hog jail/limits --wait
test ! -e /sys/fs/cgroup/keel-jails

echo "{apiVersion: keel/v1, kind: Jail, metadata: {name: job}, spec: {image: base/busybox, restartPolicy: Never,
  hostUsers: false, volumes: [{name: data, mountPath: /data}],
  command: [/bin/busybox, sh, -ec, 'touch /bin/busybox; cat /proc/self/uid_map >/data/map']}}" | keel apply -f - --wait
cd /var/db/keel/data/volumes+data/fs
grep 2013265920 map
test "$(stat -c %u map)" = 0
`)
}
