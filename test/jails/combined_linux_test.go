package jails

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/parts"
)

// These tests combine trials, moves, backups and full disks, on BusyBox jails.

const (
	backupPathFlag = "allow-backup-path: [/srv/backups]"
	hourlyBackup   = "backup: {secret: backups, every: 1h}"
	localSecret    = `{apiVersion: keel/v1, kind: Secret, metadata: {name: backups},
		stringData: {RESTIC_REPOSITORY: /srv/backups/app, RESTIC_PASSWORD: change-this-too}}`
)

func (h host) installRestic() {
	parts.Need(h.TB, "restic")

	restic, err := exec.LookPath("restic")
	h.must(err)
	h.install(restic)
}

// bootWithSmallDisk returns a host whose agent has 400 MiB, of which 256 must stay free.
func bootWithSmallDisk(t *testing.T) host {
	node := boot(t)
	node.installRestic()
	node.sh("mkdir -p /var/db/keel /srv/backups; mount -t tmpfs -o size=400m,mode=700 small /var/db/keel")
	node.write("/etc/keel/keel.yaml", "jail-agent: {"+backupPathFlag+"}")
	node.write("/root/secret.yaml", localSecret)
	node.tutorial("Start the agent")
	node.sh("keel image import base/busybox /images/busybox.tar.gz; keel apply -f secret.yaml")

	return node
}

func TestUpdateTrial_thatFillsTheDisk(t *testing.T) {
	t.Parallel()

	node := bootWithSmallDisk(t)

	declare := func(script string) string {
		return node.declare("app", script, "stopGracePeriod: 0s", "resources: {}", "updateTrial: {progressDeadlineSeconds: 60}",
			"volumes: [{name: data, mountPath: /data}]", "readinessProbe: {exec: {command: [test, -e, /data/rows]}, timeoutSeconds: 9}")
	}

	node.sh(declare("test -e /data/rows || echo precious >/data/rows; sleep 1d") + " --wait")

	for _, migration := range []string{"dd if=/dev/zero bs=1M count=200", "cat /dev/zero"} {
		node.fails(declare("rm /data/rows; "+migration+" >/data/migrated; exit 1")+" --wait --timeout 40s", "")
		node.eventually("keel exec app -- grep precious /data/rows")
		node.prints("keel exec app -- ls /data; keel get jails app", "(?s)^rows\n.*rolled back.*discarded")
	}
}

func TestRestore_onAFullDisk(t *testing.T) {
	t.Parallel()

	node := bootWithSmallDisk(t)

	apply := node.declare("app", "sleep 1d", "stopGracePeriod: 0s", "resources: {}",
		"readinessProbe: {exec: {command: [test, -d, /spool]}, timeoutSeconds: 9}",
		"volumes: [{name: data, mountPath: /data, "+hourlyBackup+"}, {name: spool, mountPath: /spool, "+hourlyBackup+"}]")

	node.sh(apply + " --wait; keel exec app -- sh -c 'dd if=/dev/urandom of=/data/rows bs=1M count=30; chmod 1770 /spool'")

	t.Log("one of the volumes is empty")
	node.prints("keel volume backup data; keel volume verify data", "(?s)of data.*of spool.*verified")

	const (
		identity    = "keel exec app -- md5sum /data/rows; keel get jails app -o yaml | grep ^pid"
		restore     = "keel volume restore data $(keel volume backups data | awk 'END { print $1 }') --yes"
		recoverData = "keel volume restore data --secret backups --take-over --yes"
		leftovers   = "find /var/db/keel/data/.tmp /var/db/keel/data/snapshots -mindepth 1"
	)

	before := node.sh(identity)

	node.eventually("test -z \"$(" + leftovers + ")\"")
	node.sh("fallocate -l 100M /var/db/keel/filler")
	node.fails(restore, "not enough space")
	node.fails(recoverData, "belongs to jail app") // before it reads the backup
	node.prints(identity, "^"+before+"$")
	node.prints(leftovers, "^$")

	t.Log("room for one more copy is enough")
	node.sh("truncate -s 60M /var/db/keel/filler; " + restore + "; " + apply + " --wait")

	t.Log("a recovery over an existing copy, which a move has fenced")
	node.sh("keel exec app -- touch /data/newer; keel delete jail/app --wait; keel volume rm spool --yes")
	node.write("/var/db/keel/data.fence.json", `{"formatVersion": 1, "move": "1", "peer": "other"}`)

	node.fails(recoverData, "not enough space")
	node.fails(apply, "is part of a move")

	node.sh("rm /var/db/keel/filler; " + recoverData + "; keel volume restore spool --secret backups --take-over --yes")
	node.sh(apply + " --wait")
	node.prints(identity, "^"+strings.Split(before, "\n")[0])
	node.prints("keel exec app -- sh -c 'ls -A /data; ls -A /spool; stat -c %a /spool'", "^rows\n1770$")
	node.prints("ls /var/db/keel/data/snapshots/*-before-restore/*/fs", "newer")

	t.Log("the recovered volume continues its series of backups")
	node.prints("keel volume backup data >/dev/null; keel volume backups data", "(?s) 1 .*true\n.* 2 .*true$")
	node.sh("keel delete jail/app --wait")

	t.Log("the jail is applied while its volume is being recovered")
	node.fails(recoverData+` $(keel volume backups data --secret backups | awk 'END { print $1 }') &
		until pkill -STOP -f '^restic .* restore'; do kill -0 $!; done
		`+apply+`; pkill -CONT -x restic; wait $!`, "belongs to jail app")
}

func TestMove_refusals(t *testing.T) {
	t.Parallel()

	c := bootForMoves(t)
	source := c.nodes[0]
	target := c.nodes[1]

	declare := func(name, script string, fields ...string) string {
		fields = append(fields, `image: "`+registry+`/library/busybox:1"`, "stopGracePeriod: 0s")

		return asOperator + c.declare(name, script, fields...) + " --node node-1"
	}

	t.Log("during a trial that then fails")

	fields := []string{
		"updateTrial: {progressDeadlineSeconds: 20}",
		"volumes: [{name: tried, mountPath: /data}]",
		"readinessProbe: {exec: {command: [test, -e, /data/rows]}, timeoutSeconds: 9}",
	}

	c.sh(declare("tried", "touch /data/rows; sleep 1d", fields...) + " --wait")
	_, _ = c.try(declare("tried", "rm /data/rows; sleep 1d", fields...) + " --timeout 1s") // it does not wait for the end
	c.eventually(asOperator + "keel get jails tried -o yaml | grep 'in isolation'")

	c.fails(asOperator+"keel volume move tried node-2 --timeout 40s", "jail tried (is being updated|has taken)")
	source.eventually("keel exec tried -- test -e /data/rows")

	t.Log("to a node on which a program has the port")

	target.sh("systemd-run -u squatter openssl s_server -quiet -nocert -accept 8099")
	target.eventually("ss -ltn | grep 8099")

	c.sh(declare("web", "sleep 1d", "volumes: [{name: pages, mountPath: /data}]",
		"ports: [{containerPort: 80, hostPort: 8099}]") + " --wait")

	c.fails(asOperator+"keel volume move pages node-2 --timeout 30s", "8099.*stays on node-1")
	source.sh("keel exec web -- true")

	t.Log("to a node that does not allow the directory of its backups")

	source.installRestic()
	source.sh("mkdir -p /srv/backups; echo '  " + backupPathFlag + "' >>/etc/keel/keel.yaml")
	source.sh("systemctl restart keel-jail-agent")

	c.write("/root/secret.yaml", localSecret)
	c.sh(asOperator + "keel apply -f secret.yaml")
	c.sh(declare("saved", "sleep 1d", "volumes: [{name: saved, mountPath: /data, "+hourlyBackup+"}]") + " --wait")

	c.sh(asOperator + "keel volume move saved node-2 --timeout 40s")
	target.sh("keel exec saved -- true")
	c.eventually(asOperator + "keel get volumes saved | grep allow-backup-path")

	t.Log("a drain skips what cannot move")

	c.sh(declare("job", "true", "restartPolicy: Never", "volumes: [{name: a-result, mountPath: /data}]") + " --wait")
	c.sh(asOperator + "keel delete jail/web jail/tried --wait")

	c.fails(asOperator+"keel cluster drain node-1 --move-volumes --timeout 30s",
		"(?s)moved pages from node-1.*jail job would run its command a second time")
}

func TestMove_whileItsJailChanges(t *testing.T) {
	t.Parallel()

	c := bootForMoves(t)
	source := c.nodes[0]
	target := c.nodes[1]

	declare := func(name, script, volumes string) string {
		image := `image: "` + registry + `/library/cache:1"`

		return asOperator + c.declare(name, script, image, "stopGracePeriod: 0s", "volumes: "+volumes) + " --node node-1"
	}

	c.push("cache", "cache:1")
	source.sh("mkdir /srv/files; echo '  allow-host-path: [/srv/files]' >>/etc/keel/keel.yaml")
	source.sh("systemctl restart keel-jail-agent")

	t.Log("a directory of the host")
	c.sh(declare("bound", "sleep 1d", "[{name: own, mountPath: /a}, {name: files, mountPath: /b, hostPath: /srv/files}]") +
		" --wait")
	c.fails(asOperator+"keel volume move own node-2", "uses a directory of its host")

	t.Log("a VOLUME of the image")
	c.sh(declare("cached", "sleep 1d", "[{name: index, mountPath: /a}]") + " --wait")
	c.eventually(asOperator + "keel volume move index node-2 2>&1 | grep 'would lose what it writes to /cache'")

	source.sh("keel exec --user root cached -- sh -c 'mkdir -p /cache; echo precious >/cache/dump'")
	c.eventually(asOperator + "keel volume move index node-2 2>&1 | grep 'would lose its data in /cache'")
	c.sh(asOperator + "keel delete jail/cached --wait")

	const volumes = "[{name: data, mountPath: /data}], tmpfs: [{mountPath: /cache}]"

	c.sh(declare("app", "sleep 1d", volumes) + " --wait; keel exec app -- sh -c 'echo precious >/data/rows'")

	// The move cannot get ahead, but does not fail either.
	beginMove := func() (resume func()) {
		target.sh("nft 'add table inet slow; add chain inet slow in { type filter hook input priority 0; }; " +
			"add rule inet slow in ip saddr 192.0.2.11 ct bytes > 1000000 limit rate over 20 kbytes/second drop'")
		c.eventually(asOperator + "keel volume move data node-2 --timeout 2s 2>&1 | grep 'copying to'")

		return func() { target.sh("nft delete table inet slow") }
	}

	source.sh("head -c 30M /dev/urandom >/var/db/keel/data/volumes+data/fs/large")

	t.Log("an update, and a stop")

	resume := beginMove()
	c.fails(declare("app", "sleep 2d", volumes), "are being moved")
	source.sh("keel stop app")
	c.eventually(asOperator + "keel get events | grep 'jail app is stopped'")
	resume()

	source.sh("keel start app")

	t.Log("a deletion")

	resume = beginMove()
	c.sh(asOperator + "keel delete jail/app --wait")
	c.eventually(asOperator + "keel get events | grep 'have changed meanwhile'")
	resume()

	c.eventually(declare("app", "sleep 1d", volumes) + " --wait")
	source.prints("keel exec app -- cat /data/rows", "^precious$")
	target.eventually("! ls /var/db/keel /var/db/keel/data | grep -E 'volumes|fence'")
}
