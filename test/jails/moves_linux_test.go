package jails

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
)

func bootForMoves(t testing.TB, tags ...string) cluster {
	c := bootCluster(t, tags...)
	c.write("/etc/keel/keel.yaml", `controlplane: {advertise-addr: ["192.0.2.2:7620"], heartbeat-interval: 1s}`)
	c.sh(c.commands(clusterGuide, "Start the control plane"))
	c.join("192.0.2.2:7620")

	return c
}

// runDatabase starts PostgreSQL on node-1, and an observer on node-3.
func (c cluster) runDatabase() rowObserver {
	c.write("/root/db.yaml", `{apiVersion: keel/v1, kind: Service, metadata: {name: db},
		spec: {replicas: 1, port: 5432, minReadySeconds: 0, template: {
			image: "`+registry+`/library/postgres:16.0", user: postgres,
			env: [{name: POSTGRES_PASSWORD, value: change-me}],
			volumes: [{name: data, mountPath: /var/lib/postgresql/data}],
			readinessProbe: {exec: {command: [pg_isready, --host, 127.0.0.1]}, periodSeconds: 1, timeoutSeconds: 9}}}}`)

	c.sh(asOperator + `keel cluster cordon node-2 node-3
		keel apply -f db.yaml --wait
		keel cluster uncordon node-2 node-3`)

	vip := c.sh(asOperator + "keel get services db | grep -Eo '[0-9]+([.][0-9]+){3}' | head -1")

	return observeRows(c.nodes[2], "client", "", vip)
}

const databaseFiles = "/var/db/keel/data/volumes+db-0-data"

// holders looks at the machines, and returns those that have the files of the database, and those that run it.
func (c cluster) holders() (files, processes string) {
	for i, node := range c.nodes {
		name := fmt.Sprint("node-", i+1)

		if _, err := node.try("test -e " + databaseFiles); err == nil {
			files += name
		}

		if _, err := node.try("grep -qx postgres /proc/[0-9]*/comm"); err == nil {
			processes += name
		}
	}

	return files, processes
}

// expectDatabaseOn requires all acknowledged rows, and that no other node has or runs the database.
func (c cluster) expectDatabaseOn(node string, observer rowObserver) {
	c.Helper()
	observer.check()

	if files, processes := c.holders(); files != node || processes != node {
		c.Fatalf("the files are on %q and the processes on %q, want %s", files, processes, node)
	}
}

func TestMove(t *testing.T) {
	t.Parallel()

	c := bootForMoves(t, "postgres:16.0")
	observer := c.runDatabase()

	t.Log(c.sh(asOperator + c.commands(placementGuide, "Move a volume")))
	c.expectDatabaseOn("node-2", observer)
	c.prints(asOperator+c.commands(placementGuide, "Move a volume"), "is on node-2 already")

	c.sh(asOperator + "keel cluster cordon node-3")
	c.fails(asOperator+"keel volume move db-0-data node-3", "node node-3 does not fit: cordoned")

	// The second jail shares a volume with the first, and brings another.
	busybox := `image: "` + registry + `/library/busybox:1"`
	c.sh(asOperator + "keel cluster cordon node-1\n" +
		c.declare("first", "sleep 1d", busybox, "stopGracePeriod: 0s",
			"volumes: [{name: common, mountPath: /a, shared: true}]") + " --wait\n" +
		c.declare("second", "sleep 1d", busybox, "stopGracePeriod: 0s",
			"volumes: [{name: common, mountPath: /a, shared: true}, {name: own, mountPath: /b}]") + ` --wait
		keel exec second -- sh -c 'echo one >/a/file; echo two >/b/file'
		keel cluster uncordon node-1`)

	t.Log(c.sh(asOperator + c.commands(placementGuide, "Drain a node with its volumes")))
	c.expectDatabaseOn("node-1", observer)
	c.nodes[0].prints("keel exec first -- cat /a/file; keel exec second -- cat /b/file", "^one\ntwo$")
	c.nodes[1].prints("ls /var/db/keel /var/db/keel/data | grep -E 'volumes|fence' || echo nothing", "^nothing$")
}

// A moveFault strikes when the command first prints a text, or before it begins.
type moveFault struct {
	name   string
	at     string
	strike func(source, target host) (heal func())
}

func (c cluster) moveFaults() (faults []moveFault) {
	// The process stays away for a moment, because systemd would restart it at once.
	kill := func(h host, unit string) func() {
		h.sh("systemctl kill --kill-whom main -s KILL " + unit + "; systemctl stop " + unit)

		return func() { h.sh("systemctl reset-failed; systemctl start " + unit) }
	}

	cut := func(h host) func() {
		c.network.Cut(c.TB, h.Host)
		c.eventually(asOperator + "keel get nodes | grep Dead")

		return func() { c.network.Heal(c.TB, h.Host) }
	}

	for _, at := range []string{"copying to", "stopping its jails", "starting its jails"} {
		faults = append(faults,
			moveFault{"SIGKILL of the source", at, func(source, _ host) func() { return kill(source, "keel-jail-agent") }},
			moveFault{"SIGKILL of the target", at, func(_, target host) func() { return kill(target, "keel-jail-agent") }},
			moveFault{"SIGKILL of the control plane", at, func(_, _ host) func() { return kill(c.host, "keel-controlplane") }},
			moveFault{"partition of the source", at, func(source, _ host) func() { return cut(source) }},
			moveFault{"partition of the target", at, func(_, target host) func() { return cut(target) }},
		)
	}

	return faults
}

// settledOn waits until only one node has the files of the database, and returns its index.
func (c cluster) settledOn() int {
	c.eventually(asOperator + "test $(keel get nodes | grep -c Alive) = 3")

	node := c.sh(asOperator + "keel get volumes db-0-data | grep -o 'node-[0-9]'")
	index := int(node[len(node)-1] - '1')
	c.nodes[1-index].eventually("! test -e " + databaseFiles + " && ! test -e /var/db/keel/db-0-data.fence.json")

	return index
}

// TestSoakMoveFaults injects a sample of the faults, or all with KEEL_SOAK=1.
func TestSoakMoveFaults(t *testing.T) {
	t.Parallel()

	c := bootForMoves(t, "postgres:16.0")
	observer := c.runDatabase()
	source := 0

	for i, fault := range c.moveFaults() {
		if os.Getenv("KEEL_SOAK") != "1" && i%6 != 0 {
			continue
		}

		// The cleanup of the previous move may not have been reported yet.
		move := fmt.Sprint("keel volume move db-0-data node-", 2-source)
		c.eventually(asOperator + `rm -f log ended
			(` + move + ` || true; touch ended) >log 2>&1 &
			until grep -qs '` + fault.at + `' log || test -e ended; do sleep 0.02; done
			grep -q Waiting log`)

		heal := fault.strike(c.nodes[source], c.nodes[1-source])

		if _, processes := c.holders(); strings.Count(processes, "node") > 1 {
			t.Fatalf("%s while %s: the database runs on %s", fault.name, fault.at, processes)
		}

		heal()
		c.eventually("test -e ended")
		t.Logf("%s while %s: %s", fault.name, fault.at, c.sh("tail -1 log"))

		source = c.settledOn()
		c.expectDatabaseOn(fmt.Sprint("node-", source+1), observer)
	}
}

func TestMove_badInput(t *testing.T) {
	t.Parallel()

	c := bootCluster(t)
	source := c.nodes[0]
	target := c.nodes[1]

	for _, node := range []host{source, target} {
		node.sh("mount -t tmpfs -o size=400m,mode=700 small /var/db/keel")
	}

	c.write("/etc/keel/keel.yaml", `controlplane: {advertise-addr: ["192.0.2.2:7620"], heartbeat-interval: 1s}`)
	c.sh(c.commands(clusterGuide, "Start the control plane"))
	c.join("192.0.2.2:7620")

	c.sh(asOperator + c.declare("app", "sleep 1d", `image: "`+registry+`/library/busybox:1"`, "stopGracePeriod: 0s",
		"volumes: [{name: data, mountPath: /data}]") + " --node node-1 --wait")
	source.sh("head -c 90M /dev/urandom >/var/db/keel/data/volumes+data/fs/large")

	const (
		move     = asOperator + "keel volume move data node-2"
		identity = "keel exec app -- md5sum /data/large; keel get jails app -o yaml | grep ^pid"
	)

	before := source.sh(identity)
	undisturbed := func() {
		t.Helper()
		source.prints(identity, "^"+before+"$")
		target.eventually("! ls /var/db/keel /var/db/keel/data /var/db/keel/data/.tmp/*/fs | grep -E 'volumes|fence|large'")
	}

	t.Log("a full target")
	target.sh("fallocate -l 90M /var/db/keel/filler")
	c.fails(move, "node node-2: .*does not fit.*volume data stays on node-1")
	undisturbed()
	target.sh("rm /var/db/keel/filler")

	t.Log("nodes that cannot reach each other")

	heal := drop(source, "ip saddr 192.0.2.12")
	c.fails(move, "node node-1 does not send it")
	undisturbed()

	t.Log("a move that is cancelled")
	c.fails(move+" --timeout 1s", "the control plane continues")
	c.prints(asOperator+strings.ReplaceAll(c.commands(placementGuide, "Cancel a move"), "db-0-data", "data"), "stays on node-1")
	undisturbed()
	heal()

	t.Log("a source whose disk is full")
	source.sh("cat /dev/zero >/var/db/keel/filler || true")
	c.sh(move)
	target.prints("keel exec app -- md5sum /data/large", "^"+strings.Split(before, "\n")[0]+"$")
}

// BenchmarkMove measures how long a jail is down for a move, with several sizes of its volume and of what it
// writes when it is told to stop. KEEL_MOVE_MIB is the larger size, and 1024 by default.
func BenchmarkMove(b *testing.B) {
	large, err := strconv.Atoi(cmp.Or(os.Getenv("KEEL_MOVE_MIB"), "1024"))
	if err != nil {
		b.Fatal(err)
	}

	c := bootForMoves(b)

	const script = `stop() { head -c $CHANGED /dev/urandom >/data/changed; exit; }; ` +
		`trap stop TERM; touch /data/started; sleep 1d & wait`

	downtime := func(size, changed int) {
		c.sh(asOperator + c.declare("app", strings.ReplaceAll(script, "$CHANGED", fmt.Sprint(changed<<20)),
			`image: "`+registry+`/library/busybox:1"`, "stopGracePeriod: 2m", "resources: {}",
			"volumes: [{name: data, mountPath: /data}]") + " --node node-1 --wait")

		const files = "/var/db/keel/data/volumes+data/fs/"

		c.nodes[0].sh(fmt.Sprintf("head -c %dM /dev/urandom >%slarge", size, files))
		c.eventually(asOperator + "keel get volumes data | grep app")
		c.sh(asOperator + "keel volume move data node-2")

		// The time of the jail's own last write is not that of the move.
		seconds := c.nodes[1].number("date +%s.%N -r "+files+"started") - c.nodes[1].number("date +%s.%N -r "+files+"changed")
		b.ReportMetric(seconds, fmt.Sprintf("down-s/%dMiB-with-%dMiB-changed", size, changed))

		c.sh(asOperator + "keel delete jail/app --wait; keel volume rm data --yes")
	}

	// Each includes the waits for heartbeats, which are a second apart.
	downtime(1, 1)
	downtime(large, 1)
	downtime(1, large/10)
	downtime(1, large)
}
