package jails

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"pgregory.net/rapid"

	"github.com/tlspu/keel/test/support/datahistory"
)

// TestSoakData gives the histories of package datahistory to PostgreSQL on three hosts: one, or 10 with KEEL_SOAK.
// KEEL_SEED=N resumes at seed N.
func TestSoakData(t *testing.T) {
	t.Parallel()
	ownRapidFlags(t)

	first, err := strconv.Atoi(cmp.Or(os.Getenv("KEEL_SEED"), "1"))
	if err != nil {
		t.Fatal(err)
	}

	last := first
	if os.Getenv("KEEL_SOAK") != "" {
		last = 10
	}

	c, repository := bootForData(t)
	spare := bootSpare(c)

	c.must(errors.Join(flag.Set("rapid.checks", "1"), flag.Set("rapid.nofailfile", "true"), flag.Set("rapid.log", "true")))

	for seed := first; seed <= last; seed++ {
		c.must(flag.Set("rapid.seed", strconv.Itoa(seed)))

		rapid.Check(t, func(t *rapid.T) {
			d := newDatabase(c, repository, fmt.Sprint("history", seed))
			d.spare = spare

			datahistory.Run(t, d)
			d.remove()
		})

		t.Logf("seed %d has passed", seed)
	}
}

var rapidFlags sync.Mutex

// ownRapidFlags waits until no other test uses rapid, whose seed is a flag of the process.
func ownRapidFlags(t *testing.T) {
	rapidFlags.Lock()
	t.Cleanup(rapidFlags.Unlock)
}

// bootForData returns a cluster whose nodes have disks that are quickly filled, and short timeouts.
func bootForData(t *testing.T) (cluster, *restServer) {
	c := bootCluster(t, "postgres:15.7")

	for i, node := range c.nodes {
		node.installRestic()
		node.sh(fmt.Sprint("mkdir -p /var/db/keel; mount -t tmpfs -o size=3g,mode=700 small /var/db/keel; hostname host-", i+1))
		node.write("/etc/systemd/system/keel-jail-agent.service.d/pause.conf",
			"[Service]\nEnvironment=KEEL_JAIL_AGENT_BACKUP_MAX_PAUSE=1m\n")
	}

	c.write("/etc/keel/keel.yaml", `controlplane: {advertise-addr: ["192.0.2.2:7620"], heartbeat-interval: 500ms, node-timeout: 5s}`)
	c.sh(c.commands(clusterGuide, "Start the control plane"))
	c.join("192.0.2.2:7620")

	return c, startRestServer(t, c.network, 0)
}

// bootSpare returns a host outside the cluster.
func bootSpare(c cluster) host {
	spare := boot(c.TB)
	c.network.Attach(c.TB, spare.Host, "192.0.2.30/24")

	spare.installRestic()
	spare.write("/etc/keel/keel.yaml", "jail-agent: {min-ready: 0s}")
	spare.tutorial("Start the agent")
	spare.sh("keel image import base/busybox /images/busybox.tar.gz")

	return spare
}

// A database is the Service of the guides, as a datahistory.World.
type database struct {
	cluster

	spare    host   // for drills
	secret   string // the document
	serial   int    // for new names
	replicas int
	away     string
	heal     func()
}

func newDatabase(c cluster, repository *restServer, name string) *database {
	d := &database{cluster: c, secret: repository.secret(name)}

	d.write("/root/backup-secret.yaml", d.secret)
	d.keel("apply -f backup-secret.yaml")

	return d
}

func (d *database) node(name string) host { return d.nodes[slices.Index(datahistory.Nodes(), name)] }

func (d *database) keel(args string) string {
	d.Helper()

	return d.sh(asOperator + "keel " + args)
}

// retry is for a command that a scheduled backup or a late heartbeat may refuse.
func (d *database) retry(args string) string {
	d.Helper()
	d.eventually(asOperator + "{ keel " + args + "; } >output || ! cat output")

	return d.sh("cat output")
}

func (d *database) home() string {
	return d.keel("get volumes db-0-data -o yaml | sed -n 's/^node: //p'")
}

func (d *database) Running() (nodes []string) {
	for _, name := range datahistory.Nodes() {
		if _, err := d.node(name).try("pgrep -x postgres"); err == nil {
			nodes = append(nodes, name)
		}
	}

	return nodes
}

func (d *database) Append(node string, row int) (rows []int) {
	d.node(node).eventually(fmt.Sprintf(`keel exec db-0 -- env PGPASSWORD=change-me psql -h 127.0.0.1 -qAt -v ON_ERROR_STOP=1 \
		-c 'create table if not exists rows (n int)' -c 'insert into rows values (%d)' -c 'table rows' >found`, row))

	for text := range strings.FieldsSeq(d.node(node).sh("cat found")) {
		number, err := strconv.Atoi(text)
		d.must(err)

		rows = append(rows, number)
	}

	return rows
}

func (d *database) Process(node string) string { return d.node(node).sh("pgrep -xo postgres || :") }

func (d *database) AwaitStatus(problem string) {
	d.retry("status >status; cat status; grep -E '" + cmp.Or(problem, "no problems") + "' status")
}

func (d *database) Drill(id string) {
	apply := d.spare.declare("db-0", "rm -r /data/*; sleep 1d", "stopGracePeriod: 0s",
		"volumes: [{name: db-0-data, mountPath: /data, backup: {secret: backups, every: 1h, keep: {last: 1}}}]")

	d.spare.write("/root/secret.yaml", d.secret)
	d.spare.sh("keel apply -f secret.yaml; keel volume restore db-0-data --yes " + id + "; " + apply)
	d.spare.sh("keel delete jail/db-0 --wait; keel volume rm db-0-data --yes")
}

func (d *database) Copy() {
	d.prints(asOperator+"keel volume restore staging --from db-0-data; keel volume export staging - | tar -t", "PG_VERSION")
	d.keel("volume rm staging --yes")
}

// ChangeCredentials sets a user name that the server ignores.
func (d *database) ChangeCredentials() {
	d.serial++

	d.write("/root/backup-secret.yaml", strings.Replace(d.secret, "http://", fmt.Sprintf("http://user%d:key-of-user@", d.serial), 1))
	d.keel("apply -f backup-secret.yaml")
}

func (d *database) UpdateAndUndo() {
	d.keel("rollout restart service/db; keel rollout status service/db")
	d.ChangeCredentials()
	d.keel("rollout undo service/db; keel rollout status service/db; keel diff -f backup-secret.yaml")
}

func (d *database) AddVolume() {
	d.serial++
	name := fmt.Sprint("extra", d.serial)

	d.sh(asOperator + d.declare("extra", "sleep 1d", `image: "`+registry+`/library/busybox:1"`, "stopGracePeriod: 0s",
		"volumes: [{name: "+name+", mountPath: /data, "+hourlyBackup+"}]") + " --wait")
	d.keel("delete jail/extra --wait; keel volume rm --yes " + name)
}

func (d *database) Scale(replicas int) {
	d.replicas = replicas

	edits := strings.NewReplacer("replicas: 1", fmt.Sprint("replicas: ", replicas), "size: 1G", "size: 200M", "last: 48", "last: 1")
	d.write("/root/db.yaml", edits.Replace(d.read("docs/examples/stateful/db.yaml")))
	d.retry("apply -f db.yaml --wait --timeout 1m")
}

func (d *database) Snapshot() string {
	return strings.Fields(d.retry("volume snapshot db-0-data --max-pause 1m"))[2]
}

func (d *database) RestoreSnapshot(name string) { d.retry("volume restore db-0-data --yes " + name) }

func (d *database) BackUp() string { return strings.Fields(d.retry("volume backup db-0-data"))[2] }

func (d *database) Verify() { d.retry("volume verify db-0-data") }

func (d *database) Backups() []string {
	return strings.Fields(d.keel("volume backups db-0-data | awk 'NR > 1 && !/copy/ { print $1 }'"))
}

// RestoreBackup accepts that a retention has removed the backup since the listing. It also accepts that the database does
// not start, because a scheduled backup may have caught the test's damage. The caller checks the rows of the others.
func (d *database) RestoreBackup(id string) {
	d.retry("volume restore db-0-data --yes --timeout 1m " + id + " >restore 2>&1 || ! cat restore ||\n" +
		"grep 'is restored, but' restore || { keel volume backups db-0-data >list && ! grep " + id + " list; }")
}

// removeOldCopies does so on one node, or on all.
func (d *database) removeOldCopies(only string) {
	for node := range strings.FieldsSeq(d.keel("volume copies db-0-data | awk '/replaced/ { print $1 }'")) {
		if node != d.away && cmp.Or(only, node) == node {
			d.retry("volume rm db-0-data --yes --node " + node)
		}
	}
}

func (d *database) Move(to string) {
	d.removeOldCopies(to)
	d.retry("volume move db-0-data --discard-snapshots --timeout 1m " + to)
}

func (d *database) Drain(node string) string {
	d.removeOldCopies("")
	d.retry("cluster drain --move-volumes --discard-snapshots --timeout 1m " + node)
	d.keel("cluster uncordon " + node)

	return d.home()
}

func (d *database) DeclareLost(node string) { d.retry("cluster declare-lost " + node) }

// Recover names a node and a backup only if it is asked to.
func (d *database) Recover() string {
	const recoverData = "volume restore db-0-data --secret backups --take-over --yes --timeout 1m"

	attempts := []string{recoverData}

	for _, node := range datahistory.Nodes() {
		if node != d.away {
			latest := "$(keel volume backups db-0-data --secret backups --node " + node + " | grep -v copy | sort -snk4 | awk 'END { print $1 }')"
			attempts = append(attempts, recoverData+" --node "+node+" "+latest)
		}
	}

	return strings.Fields(d.retry(strings.Join(attempts, " || keel ")))[3]
}

func (d *database) BackUpStore() { d.sh(asOperator + "rm -f store; keel cluster export store") }

func (d *database) RestoreStore(away string) {
	d.sh(`systemctl stop keel-controlplane; rm /var/db/keel-controlplane/*.db; keel cluster import store
		systemctl reset-failed; systemctl start keel-controlplane`)
	d.retry("get nodes >nodes && ! grep Unknown nodes")

	if away != "" {
		d.DeclareLost(away)
	}

	// It cannot converge while nodes await approval.
	d.retry(fmt.Sprintf("apply -f db.yaml --timeout 2s || keel get services db | grep -E ' [01]/%d '", d.replicas))

	d.approve(slices.DeleteFunc(datahistory.Nodes(), func(node string) bool { return node == away })...)
}

func (d *database) approve(nodes ...string) {
	d.retry("cluster approve " + strings.Join(nodes, " "))
	d.retry(fmt.Sprintf("get nodes | grep -Ec '^(%s) +Alive' | grep %d", strings.Join(nodes, "|"), len(nodes)))
}

func (d *database) Cut(name string, destroy bool) {
	node := d.node(name)

	d.away = name
	d.heal = drop(node, "tcp sport 7620")

	if destroy {
		node.sh(`systemctl stop keel-jail-agent; pkill -KILL -x postgres || :; while pgrep -x postgres; do :; done
			cd /var/db/keel; rm -rf data/volumes+* data/snapshots *.volume.json`)
	}

	d.retry("get nodes " + name + " | grep Dead")
}

func (d *database) Return(node string) {
	d.away = ""
	d.heal()
	d.node(node).sh("systemctl reset-failed; systemctl start keel-jail-agent")
	d.approve(node)
}

func (d *database) FillDisk(name string) func() {
	node := d.node(name)
	node.sh(`cd /var/db/keel; mount -o remount,size=$(($(df -k --output=used . | tail -1) + 60000))k .; ! cat /dev/zero >filler`)

	return func() { node.sh("rm /var/db/keel/filler; mount -o remount,size=3g /var/db/keel") }
}

func (d *database) Damage(node string) {
	d.node(node).sh("rm /var/db/keel/data/volumes+db-0-data/fs/global/*; pkill -KILL -x postgres")
}

func (d *database) remove() {
	d.keel("delete service/db --wait")
	d.removeOldCopies("")
	d.retry("volume rm db-0-data --yes")

	for _, node := range d.nodes {
		node.sh("keel volume rm db-0-data --yes || :")
	}
}
