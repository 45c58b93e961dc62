package jails

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/test/machine"
	"github.com/tlspu/keel/test/parts"
)

const oneHostTutorial = "docs/tutorials/one-host.md"

// TestOneHost follows the tutorial. The agent's only settings lead to the stand-ins for the internet.
func TestOneHost(t *testing.T) {
	t.Parallel()
	parts.Need(t, "pebble", "restic", "weed")

	node := host{t, machine.Boot(t, machine.Options{Root: "jails-root", Containers: true})}
	network := machine.NewSwitch(t, "192.0.2.254/24")
	network.Attach(t, node.Host, "192.0.2.11/24")

	internet := startRegistry(node, network, "postgres:15.8")
	internet.install(parts.Path("weed"))
	startS3(internet)
	internet.startCA()

	node.write("/etc/keel/keel.yaml", `jail-agent: {registry-ca: /etc/keel/ca.pem, acme-ca: /etc/keel/ca.pem,
  acme-directory: "https://192.0.2.2:14000/dir", ingress-image: "`+registry+`/library/nginx:1.27"}`)

	node.write("/root/notes/compose.yaml", node.read("docs/examples/compose/notes/compose.yaml"))
	node.write("/root/notes/.env", "DB_PASSWORD=hunter2\n")
	parts.WriteDeb(t, node.Root()+"/root/notes")
	node.installRestic()

	offline := strings.NewReplacer(".deb restic", ".deb", "https://s3.example.org", s3Server)
	follow := func(heading string) { node.sh("cd notes; " + offline.Replace(node.commands(oneHostTutorial, heading))) }

	const readNote = visit + "https://example.com | grep '^note'"

	follow("Install Keel")
	follow("Deploy")
	internet.sh(readNote)
	internet.fails(request+"192.0.2.11:8080", "connect")

	node.eventually("keel volume backups notes-data | grep '^[0-9a-f]'")
	follow("Prove the backup")

	node.fails("cd notes; "+node.commands(oneHostTutorial, "Make a mistake"), "nginx:1.72")
	internet.sh(readNote)
	node.prints("cd notes; "+node.commands(oneHostTutorial, "Undo it"), "(?s)unchanged ingress.*no problems")

	node.fails("cd notes; sed -i.good 's/port: 80,/port: 8080,/' compose.override.yaml; keel compose up --wait --wait-timeout 10", "ingress/")
	node.eventually("keel status | grep 'refuses connections on port 8080'")
	node.prints("cd notes; mv compose.override.yaml.good compose.override.yaml; keel compose up --wait; keel status", "no problems")

	node.must(node.Reboot(t.Context()))
	internet.eventually(readNote)
	internet.prints(countOrders, "^1$")

	node.sh("cd notes; keel compose down")
	internet.eventually("! " + visit + "https://example.com")
}
