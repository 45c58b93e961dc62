package jails

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/doctest"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

const (
	serverTutorial = "docs/servers.md"

	readNote = visit + "-m 3 https://example.com | grep '^note'"
)

// A system is a kind of server that users have. docs/install.md lists the systems.
type system struct {
	name     string
	options  machine.Options
	setup    string // a script in testdata/systems
	traits   string // a script that succeeds while the system is what its name says
	firewall foreignFirewall
}

// A foreignFirewall takes the site down when an administrator enables it.
type foreignFirewall struct {
	enable string
	remedy string // a regular expression for Keel's advice
	paste  string // the commands that follow the advice, as a template for the expression
}

var (
	ufw = foreignFirewall{
		enable: "apt-get install -y ufw; ufw logging off; ufw allow 22,80,443/tcp; ufw --force enable",
		remedy: `ufw route .*proto tcp`,
		paste:  "$0",
	}
	firewalld = foreignFirewall{
		enable: "systemctl enable --now firewalld; firewall-cmd --permanent --add-service=http --add-service=https; firewall-cmd --reload",
		remedy: `firewall-cmd .*--reload`,
		paste:  "$0",
	}
	nftablesConf = foreignFirewall{
		enable: "sed -i '/hook forward/s/$/ policy drop;/' /etc/nftables.conf; systemctl enable --now nftables",
		remedy: `insert (.*) and (.*) and (.*) and (.*) at the top of the nftables chain inet filter forward`,
		paste:  "sed -i '/hook forward/a $1; $2; $3; $4' /etc/nftables.conf; systemctl reload nftables",
	}

	debian13 = machine.Options{Root: "server-root", Containers: true}
)

// TestSystem_ubuntuLike is the sample of TestSystems that make test runs.
func TestSystem_ubuntuLike(t *testing.T) {
	system{
		options:  debian13,
		setup:    "ubuntu-like.sh",
		traits:   "sudo -V 2>&1 | grep sudo-rs; realpath $(which install) | grep coreutils; grep 127.0.0.53 /etc/resolv.conf",
		firewall: ufw,
	}.test(t)
}

func TestSystems(t *testing.T) {
	t.Parallel()

	for _, s := range []system{
		{
			name:     "Debian 13",
			options:  debian13,
			traits:   "grep trixie /etc/os-release",
			firewall: nftablesConf,
		},
		{
			name:     "Debian 12",
			options:  machine.Options{Root: "server12-root", Containers: true},
			traits:   "grep bookworm /etc/os-release",
			firewall: nftablesConf,
		},
		{
			name:     "RHEL-like",
			options:  debian13,
			setup:    "rhel-like.sh",
			traits:   `test -z "$(which runc catatonit)"`,
			firewall: firewalld,
		},
		{
			name:     "beside Docker",
			options:  debian13,
			setup:    "docker.sh",
			traits:   "docker ps; dpkg -S /usr/sbin/runc | grep containerd.io; iptables -S FORWARD | grep 'FORWARD DROP'",
			firewall: nftablesConf,
		},
		{
			name:     "user namespace",
			options:  machine.Options{Root: "server-root", Containers: true, UserNamespace: true},
			traits:   "grep ' 65536$' /proc/self/uid_map",
			firewall: nftablesConf,
		},
	} {
		t.Run(s.name, s.test)
	}
}

// TestTour runs the tour's examples for a single host, as an administrator with sudo who is in a checkout.
func TestTour(t *testing.T) {
	t.Parallel()

	server := system{options: debian13}.boot(t)

	install, _, _ := strings.Cut(doctest.Section(t, "README.md", "Installation").Blocks(t, "sh")[1], "\n")
	server.installKeel(install)

	// A server has a network configuration, whereas the test's switch has set the address from outside.
	server.write("/etc/network/interfaces", "iface eth0 inet manual\n")
	server.sh("runuser -u admin -- cp -r /usr/share/keel ~admin/docs")

	for _, heading := range []string{"One server", "A Compose application", "An appliance"} {
		section := doctest.Section(t, "docs/tour.md", heading)
		printed := server.sh("runuser -l admin -c " + quote("bash -ec "+quote(section.Script())))
		t.Log(section.Check(t, printed))

		if strings.Contains(strings.ToLower(printed), "warning") {
			t.Errorf("the example %q prints a warning", heading)
		}
	}

	server.internet.prints(request+"192.0.2.11:8080", "Hello from Keel")
}

// test follows the Compose tutorial and the server tutorial, and then enables a firewall.
func (s system) test(t *testing.T) {
	t.Parallel()

	server := s.boot(t)

	server.installKeel(server.step("Install Keel"))
	server.sudo(s.traits)
	server.sudo("keel jail-agent preflight; systemctl enable --now keel-spec-check.timer; systemctl disable --now keel-spec-check.timer")

	page := doctest.Page(t, serverTutorial)
	page.Check(t, server.sudo(page.Script()))

	server.deploy()
	server.breakAndRepair(s.firewall)

	server.must(server.Reboot(t.Context()))
	server.expectHealthy()
	server.internet.prints(countOrders, "^1$")

	server.sudo("keel compose down")
	server.internet.eventually("! " + visit + "-m 3 https://example.com")
}

// A stockServer is a booted system. Its user admin can use sudo, and the release files are in /opt/release.
type stockServer struct {
	host

	internet host // a client, a registry, a CA and S3
	network  *machine.Switch
}

func (s system) boot(t *testing.T) stockServer {
	parts.Need(t, "pebble", "weed")

	node := host{t, machine.Boot(t, s.options)}
	network := machine.NewSwitch(t, "192.0.2.254/24")
	network.Attach(t, node.Host, "192.0.2.11/24")

	node.sh(`echo 127.0.0.1 localhost debian >/etc/hosts; echo nameserver 192.0.2.2 >/etc/resolv.conf
		echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test
		useradd -m -s /bin/bash -G sudo -p '*' admin; echo '%sudo ALL=(ALL:ALL) NOPASSWD: ALL' >/etc/sudoers.d/admins
		ssh-keygen -q -N '' -t ed25519 -f key; install -D -m 644 key.pub ~admin/.ssh/authorized_keys
		mkdir /etc/keel .docker /opt/release`)

	if s.setup != "" {
		script, err := os.ReadFile("testdata/systems/" + s.setup)
		node.must(err)
		node.sh(string(script))
	}

	internet := startRegistry(node, network)
	pushPostgresWithDumps(internet, network)
	internet.install(parts.Path("weed"))
	startS3(internet)
	internet.eventually(request + "-X PUT --aws-sigv4 aws:amz:us-east-1:s3 -u example-key:example-secret " + s3Server + "/backups")
	internet.startCA()

	// The agent's only settings lead to the stand-ins for the internet.
	node.write("/etc/systemd/system/keel-jail-agent.service.d/test.conf", `[Service]
Environment=KEEL_JAIL_AGENT_REGISTRY_CA=/etc/keel/ca.pem KEEL_JAIL_AGENT_ACME_CA=/etc/keel/ca.pem
Environment=KEEL_JAIL_AGENT_ACME_DIRECTORY=https://192.0.2.2:14000/dir
Environment=KEEL_JAIL_AGENT_INGRESS_IMAGE=`+registry+"/library/nginx:1.27\n")

	parts.WriteDeb(t, node.Root()+"/opt/release")
	node.write("/opt/release/install.sh", node.read("tools/release/install.sh"))
	node.sh("cd /opt/release; sha256sum *.deb >SHA256SUMS")
	node.sh("chown -R admin: ~admin")

	t.Cleanup(func() {
		if t.Failed() {
			t.Log(node.try("journalctl -o cat -n 20 -u keel-jail-agent; keel status"))
		}
	})

	return stockServer{host: node, internet: internet, network: network}
}

// asAdmin returns a command that logs in over SSH, and runs a script with sudo. Like the tutorial's reader, it
// works in the application's directory once that exists.
func (s stockServer) asAdmin(script string) string {
	return "ssh -q -i key -o StrictHostKeyChecking=no admin@localhost " + quote("cd /srv/notes 2>/dev/null; sudo bash -ec "+quote(script)+" 2>&1")
}

func (s stockServer) sudo(script string) string {
	s.Helper()

	return s.sh(s.asAdmin(script))
}

// step returns the commands of a section of the Compose tutorial.
func (s stockServer) step(heading string) string {
	return withTestRegistry(doctest.Section(s, composePage, heading).Code(s, "sh")) + fromDocs
}

// installKeel runs commands that pipe the install script to sh, with /opt/release in place of GitHub. It then points
// the installed examples to the test's registry.
func (s stockServer) installKeel(commands string) {
	download := regexp.MustCompile(`https://\S+(/install.sh .*sh)`)

	s.sudo(download.ReplaceAllString(commands, "file:///opt/release$1 -s -- --from /opt/release"))
	s.sh("sed -i s/docker.io/" + registry + "/ /usr/share/keel/examples/compose/*/compose.yaml")
}

// storeBackupsInS3 edits the override file in dir as the last step of the Compose tutorial says.
func (h host) storeBackupsInS3(dir string) {
	lines := doctest.Section(h, composePage, "Store the backups elsewhere").Code(h, "yaml")

	h.write("/root/s3.yaml", strings.ReplaceAll(lines, "https://s3.example.org", s3Server))
	h.sh("sed -i -e '/RESTIC_REPOSITORY/r /root/s3.yaml' -e /RESTIC_REPOSITORY/d " + dir + "/compose.override.yaml")
}

func (s stockServer) deploy() {
	siteAnswers := func(pattern string) { s.eventually(s.asAdmin(s.step("Visit the site")) + " | grep " + quote(pattern)) }

	s.sudo(s.step("Run the application"))
	siteAnswers("note [0-9]")

	s.sudo(s.step("Release a change"))
	siteAnswers("note number")

	s.fails(s.asAdmin(s.step("Make a mistake")), "nginx:1.72")
	s.internet.prints(request+"192.0.2.11:8080", "^note")
	s.prints(s.asAdmin(s.step("Undo the mistake")), "no problems")

	s.leavesDatabaseAlone("Add HTTPS")
	s.internet.sh(readNote)
	s.internet.fails(request+"192.0.2.11:8080", "connect")

	s.leavesDatabaseAlone("Back up the database")
	s.eventually("ls /var/backups/keel/notes/snapshots/*")
	s.sudo(s.step("Prove the backup"))

	s.sudo(s.step("Update every night") + "systemctl start keel-update@srv-notes; systemctl disable --now keel-update@srv-notes.timer")

	s.storeBackupsInS3("/srv/notes")
	s.sudo("keel compose up --wait; rm -rf /var/backups/keel/notes")
	s.eventually("keel volume backups notes-data | grep '^[0-9a-f]'")

	// The surge replica does not listen on the new port, so the release is rolled back before a visitor notices.
	s.fails(s.asAdmin("sed -i.good 's/port: 80}/port: 8080}/' compose.override.yaml; keel compose up --wait --wait-timeout 10"), "notes-web")
	s.eventually("keel status | grep 'the release was rolled back'")
	s.internet.sh(readNote)
	s.prints(s.asAdmin("mv compose.override.yaml.good compose.override.yaml; keel compose up --wait; keel status"), "no problems")
}

// leavesDatabaseAlone runs a step that does not replace the database, and so needs no note about its rollback.
func (s stockServer) leavesDatabaseAlone(heading string) {
	if printed := s.sudo(s.step(heading)); strings.Contains(printed, "cannot be rolled back") {
		s.Errorf("the step %q prints a needless note:\n%s", heading, printed)
	}
}

// breakAndRepair enables a firewall with keel apply, and follows the advice that Keel then gives.
func (s stockServer) breakAndRepair(firewall foreignFirewall) {
	s.write("/root/firewall.yaml", fmt.Sprintf(`{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: firewall},
  spec: {resources: [{type: command, params: {command: %q, creates: /root/enabled}}]}}`, firewall.enable+"; touch /root/enabled"))

	s.prints(s.asAdmin("keel apply -f /root/firewall.yaml"), "Warning: after this change: .*firewall blocks .*"+firewall.remedy)
	s.internet.eventually("! " + readNote)

	// firewalld blocks port 80 from its start until its reload, and the warning about that lasts until the next probe.
	s.eventually("keel status >status || true; ! grep 'open to everyone' status && grep 'firewall blocks' status >advice")
	s.fails(s.asAdmin("keel jail-agent preflight"), "missing firewall: .*"+firewall.remedy)

	advice := s.sh("cat advice")
	remedy := regexp.MustCompile(firewall.remedy)

	if !remedy.MatchString(advice) {
		s.Fatalf("keel status lacks the remedy %s:\n%s", remedy, advice)
	}

	s.sudo(remedy.ReplaceAllString(remedy.FindString(advice), firewall.paste))
	s.expectHealthy()
}

func (s stockServer) expectHealthy() {
	s.Helper()

	s.internet.eventually(readNote)
	s.eventually("keel status | grep 'no problems'")
	s.sudo("keel jail-agent preflight")
}
