package jails

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

const routineGuide = "docs/guides/routine.md"

// pushPostgresWithDumps publishes the image of the Compose example, with pg_dumpall.
func pushPostgresWithDumps(peer host, network *machine.Switch) {
	parts.Need(peer.TB, "dumps-root")

	server, err := images["postgres"].layer()
	peer.must(err)

	tools, err := loadLayer("dumps-root", "dumps")()
	peer.must(err)

	pushLayers(peer, network, "library/postgres:15.8", images["postgres"].config, server, tools)
}

func inDatabase(project, statement string) string {
	return "keel exec " + project + "-db -- psql -qAtc '" + statement + "'\n"
}

func (h host) routine(heading string) string {
	return "cd notes; " + h.commands(routineGuide, heading)
}

// TestRoutine follows the guide with the database of the tutorial. TestRentedServers retires a server.
func TestRoutine(t *testing.T) {
	t.Parallel()
	parts.Need(t, "weed")

	const identity = "keel get jails notes-db -o yaml | grep ^pid"

	network := machine.NewSwitch(t, "192.0.2.254/24")
	node := boot(t)
	spare := boot(t)

	network.Attach(t, node.Host, "192.0.2.1/24")
	network.Attach(t, spare.Host, "192.0.2.3/24")

	peer := startRegistry(node, network)
	pushPostgresWithDumps(peer, network)
	peer.install(parts.Path("weed"))
	startS3(peer)

	override := strings.NewReplacer("https://s3.example.org", s3Server, "keel compose up --wait", "")

	for _, h := range []host{node, spare} {
		for _, path := range []string{"/etc/keel/ca.pem", "/root/.docker/config.json"} {
			h.write(path, node.sh("cat "+path))
		}

		h.write("/etc/keel/keel.yaml", "jail-agent: {registry-ca: /etc/keel/ca.pem, min-ready: 0s}")
		h.write("/root/notes/compose.yaml", h.read("docs/examples/compose/notes/compose.yaml"))
		h.write("/root/notes/.env", "DB_PASSWORD=hunter2\n")
		h.sh("cd notes; " + override.Replace(h.commands(oneHostTutorial, "Deploy")))
		h.installRestic()
		h.tutorial("Start the agent")
	}

	node.sh("cd notes; keel compose up --wait db; " + inDatabase("notes", "create table rows as select 1"))
	node.sh("keel volume backup notes-data; keel volume backups notes-data --secret backups")

	pid := node.sh(identity)

	node.sh(strings.Replace(node.routine("Get paged"), "https://hc-ping.com/YOUR-CHECK", "-o /root/pinged http://127.0.0.1:7623/metrics", 1))
	node.prints("cat pinged", "keel_disk_free_bytes [1-9]")

	spare.prints(spare.routine("Run a drill"), "as an independent copy")
	spare.prints(inDatabase("notes", "table rows"), "^1$")
	spare.sh(inDatabase("notes", "insert into rows values (99)") + "keel volume backup notes-data; keel status")
	spare.Off()

	testStagingCopy(node)
	testNewCredentials(node)
	testOneFileBack(node)
	node.prints(identity, "^"+pid+"$")

	t.Log("production starts after the drill, even without its repository")
	network.Cut(t, peer.Host)
	node.must(node.Reboot(t.Context()))
	node.eventually("keel status")
	node.prints(inDatabase("notes", "table rows"), "^1\n2$")
}

func testStagingCopy(node host) {
	node.sh(node.routine("Make a staging copy"))
	node.prints(inDatabase("staging", "table rows"), "^1$")

	node.sh(inDatabase("notes", "insert into rows values (2)") + "keel volume backup notes-data")
	node.fails("keel volume restore notes --application --from staging --yes", "has other data")
	node.fails("keel volume restore notes-data --from staging-data --yes", "has other data")

	node.sh("keel volume restore staging --application --from notes --replace --yes")
	node.prints(inDatabase("staging", "table rows"), "^1\n2$")
	node.eventually("keel status")
	node.eventually("cd notes; keel compose -p staging down --volumes")
}

func testNewCredentials(node host) {
	for edit, cause := range map[string]string{
		"s/example-key/wrong-key/": "(?i)backup/notes-data.*access key",

		"'s/database: postgres/command: [pg_dumpall, --typo], restore: [psql]/'": "backup/notes-data.*unrecognized option",
	} {
		node.fails("cd notes; sed -i.good "+edit+" compose.override.yaml; keel compose up --wait db", cause)
		node.fails("cd notes; keel compose up --wait db", cause)
		node.fails("keel status", "Backup failing")
		node.sh("! systemctl start keel-ping.service; cd notes; mv compose.override.yaml.good compose.override.yaml")
	}

	node.sh(node.routine("Change the credentials") + "keel status")
}

func testOneFileBack(node host) {
	node.sh(node.declare("files", "echo precious >/data/report.txt; exec sleep 1d", `image: "`+registry+`/library/busybox:1"`, `user: "0"`,
		"volumes: [{name: uploads, mountPath: /data, backup: {secret: notes-backups, every: 1h}}]") + " --wait")

	node.prints(node.routine("Get one file back")+"cat report.txt", "precious$")

	for name, command := range map[string]string{"by-id": "backup uploads) --yes", "by-snapshot": "snapshot uploads) --from uploads"} {
		node.sh("keel volume restore " + name + " $(keel volume " + strings.Replace(command, ")", " | cut -d' ' -f3)", 1))
		node.prints("keel volume export "+name+" - | tar -xO", "precious")
	}
}
