package jails

import (
	"fmt"
	"testing"

	"github.com/tlspu/keel/test/support/parts"
)

// A notesCluster runs the Compose example with backups. Each node also has etcd and a control plane.
type notesCluster struct{ cluster }

func bootNotesCluster(t *testing.T) notesCluster {
	parts.Need(t, "etcd", "weed")

	c := bootCluster(t, "postgres:15.8")
	c.install(parts.Path("weed"))
	startS3(c.host)
	c.writeBackupSecret()
	c.addComposeExample()

	members := controlPlanes{"192.0.2.11", "192.0.2.12", "192.0.2.13"}
	key := c.sh("openssl rand -base64 32")

	for i, node := range c.nodes {
		node.installRestic()
		members.prepare(c.host, node, i, "new")
		node.write("/etc/systemd/system/keel-controlplane.service.d/test.conf",
			"[Service]\nEnvironment=KEEL_CONTROLPLANE_HEARTBEAT_INTERVAL=1s KEEL_CONTROLPLANE_SECRET_KEY_FILE=/root/key")

		// Other tests keep the disk busy, and a worker that waits for the disk cannot be paused.
		node.write("/etc/systemd/system/keel-jail-agent.service.d/pause.conf",
			"[Service]\nEnvironment=KEEL_JAIL_AGENT_BACKUP_MAX_PAUSE=30s")

		node.sh("umask 077; echo " + key + " >key")
		node.sh("systemctl daemon-reload\n" + node.commands(haGuide, "Start the control planes"))
	}

	c.write(operatorContext, c.nodes[leaderAmong(c.nodes)].sh("cat "+operatorContext))
	c.join("192.0.2.11:7620,192.0.2.12:7620,192.0.2.13:7620")

	// The worker would otherwise wait long for the address that the database had before a move.
	c.sh(asOperator + `cp -r /usr/share/keel/examples/compose/notes .
		echo DB_PASSWORD=correct-horse >notes/.env
		sed -i 's/^    PGHOST: db/&\n    PGCONNECT_TIMEOUT: "5"/' notes/compose.yaml
		echo 'volumes: {data: &b {x-keel: {backup: {secret: backups, every: 1h}}}, pages: *b}' >notes/compose.override.yaml
		keel cluster cordon node-2 node-3
		keel apply -f backup-secret.yaml
		keel compose --project-directory notes up --wait
		keel cluster uncordon node-2 node-3`)

	return notesCluster{c}
}

// lastNote returns the number on the page of a node, once that is growing.
func (c notesCluster) lastNote(node int) float64 {
	c.Helper()
	c.servesNewNotes(fmt.Sprintf("192.0.2.1%d:8080", node))

	return c.number("cut -d' ' -f2 first")
}

// failOver kills the leader. It stays away until another one leads.
func (c notesCluster) failOver() {
	leader := c.nodes[leaderAmong(c.nodes)]

	leader.sh("systemctl kill --kill-whom main -s KILL keel-controlplane; systemctl stop keel-controlplane")
	leaderAmong(c.nodes)
	leader.sh("systemctl reset-failed; systemctl start keel-controlplane")
}

func TestCompose_volumesWithFailovers(t *testing.T) {
	t.Parallel()

	c := bootNotesCluster(t)
	seen := c.lastNote(1)

	expectNoLoss := func(node int) {
		t.Helper()

		note := c.lastNote(node)
		if note <= seen {
			t.Fatalf("the page has gone from note %.0f to %.0f", seen, note)
		}

		seen = note
	}

	t.Log("the leader dies in each phase of a move")

	for i, at := range []string{"copying to", "stopping its jails", "starting its jails"} {
		target := fmt.Sprint("node-", 2+i%2)
		move := "keel volume move notes-data " + target

		c.eventually(asOperator + `rm -f log ended
			(` + move + ` || true; touch ended) >log 2>&1 &
			until grep -qs '` + at + `' log || test -e ended; do sleep 0.02; done
			grep -q Waiting log`)

		c.failOver()
		c.eventually("test -e ended")
		c.prints("cat log", "moved notes-data from node-. to "+target)
		expectNoLoss(1)
	}

	t.Log("a drain takes the web server and the worker along")
	c.sh(asOperator + "keel cluster cordon node-3")
	c.fails(asOperator+"keel cluster drain node-1 --move-volumes --timeout 2m",
		"(?s)moved notes-pages from node-1 to node-2.*cannot move: notes-migrate$")
	expectNoLoss(2)

	t.Log("the node with all volumes is lost, and then the leader")
	c.sh(asOperator + "keel cluster uncordon node-3")
	c.eventually(asOperator + "keel volume backup notes-data; keel volume backup notes-pages")
	c.prints(asOperator+"keel volume verify notes-data", "verified")

	c.nodes[1].Off()
	c.nodes = []host{c.nodes[0], c.nodes[2]}

	c.eventually(asOperator + "keel cluster declare-lost node-2")
	c.sh(asOperator + "(keel volume restore notes-data --yes || true; touch recovered) >log 2>&1 &")
	c.nodes[1].sh(`timeout 60 sh -c 'until pgrep -f "restic.* restor[e]"; do sleep 0.05; done'`)
	c.failOver()
	c.eventually("test -e recovered")
	t.Log(c.sh("cat log"))

	c.eventually(asOperator + "keel get volumes notes-data | grep node-3 || keel volume restore notes-data --yes")
	c.sh(asOperator + "keel volume restore notes-pages --yes")
	expectNoLoss(3)

	c.sh(asOperator + "keel cluster uncordon node-1; cd notes; keel compose up --wait")
}
