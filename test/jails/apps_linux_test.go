package jails

import (
	"archive/tar"
	"bytes"
	"errors"
	"flag"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

// An application is a directory of testdata/apps. Its service db has the data, in the volume data or in ./data.
type application struct {
	name   string
	root   string // the part with its layers
	images []string

	write string // stores $NOTE, as a user would
	read  string // prints all notes
}

var applications = []application{
	{
		name:   "wordpress",
		root:   "apps-root",
		images: []string{"nginx", "wordpress", "mariadb"},
		write: `p() { echo "<param><value>$1</value></param>"; }; ` + request + `localhost:8080/xmlrpc.php -d "<methodCall>
			<methodName>wp.newTerm</methodName><params>$(p 1; p admin; p secret; p "<struct>
			<member><name>taxonomy</name><value>category</value></member>
			<member><name>name</name><value>$NOTE</value></member></struct>")</params></methodCall>"`,
		read: request + "'localhost:8080/index.php?rest_route=/wp/v2/categories' | grep Uncategorized",
	},
	{
		name:   "powerdns",
		root:   "apps-root",
		images: []string{"powerdns", "postgres"},
		write: request + `-H X-API-Key:secret [::1]:8080/api/v1/servers/localhost/zones \
			-d '{"name": "'$NOTE'.", "kind": "Native"}'; kdig @::1 +short SOA $NOTE | grep hostmaster`,
		read: request + "-H X-API-Key:secret 127.0.0.1:8080/api/v1/servers/localhost/zones",
	},
	{
		name:   "mediawiki",
		root:   "more-apps-root",
		images: []string{"nginx", "mediawiki", "mariadb"},
		write: request + `localhost:8080/api.php -d "action=edit&format=json&title=A-$NOTE&text=text&token=%2B%5C" >answer
			cat answer; grep -q Success answer`,
		read: request + "'localhost:8080/api.php?action=query&format=json&list=allpages' | grep Main",
	},
	{
		name:   "redmine",
		root:   "more-apps-root",
		images: []string{"redmine", "postgres"},
		write:  request + `-u admin:admin localhost:8080/projects.json -d "project[name]=$NOTE&project[identifier]=$NOTE"`,
		read:   request + "-u admin:admin localhost:8080/projects.json",
	},
	{
		name:   "celery",
		root:   "more-apps-root",
		images: []string{"celery", "redis"},
		write:  request + "-X POST localhost:8080/$NOTE",
		read:   request + "localhost:8080",
	},
	{
		name:   "prometheus",
		root:   "more-apps-root",
		images: []string{"pushgateway", "prometheus"},
		// It is deleted again, so that only Prometheus has it.
		write: `url=localhost:9091/metrics/job/test/note/$NOTE; echo 'written 1' | ` + request + `--data-binary @- $url
			until ` + request + `localhost:8080/api/v1/label/note/values | grep $NOTE; do sleep 1; done
			` + request + "-X DELETE $url",
		read: request + "localhost:9091/-/ready localhost:8080/api/v1/label/note/values",
	},
}

// appImages have their layers as PART/NAME, on top of BusyBox.
var appImages = map[string]struct {
	layers     []string
	volume     string
	stopSignal string
}{
	"celery":      {layers: []string{"more-apps-root/celery"}},
	"mariadb":     {layers: []string{"apps-root/mariadb"}, volume: "/var/lib/mysql"},
	"mediawiki":   {layers: []string{"more-apps-root/mediawiki"}, volume: "/etc/mediawiki"},
	"nginx":       {layers: []string{"jails-root/nginx"}},
	"postgres":    {layers: []string{"jails-root/postgres", "dumps-root/dumps"}, volume: "/var/lib/postgresql/data", stopSignal: "SIGINT"},
	"powerdns":    {layers: []string{"jails-root/postgres", "apps-root/powerdns"}},
	"prometheus":  {layers: []string{"more-apps-root/prometheus"}, volume: "/prometheus"},
	"pushgateway": {layers: []string{"more-apps-root/pushgateway"}},
	"redis":       {layers: []string{"more-apps-root/redis"}, volume: "/data"},
	"redmine":     {layers: []string{"more-apps-root/redmine"}},
	"wordpress":   {layers: []string{"apps-root/php", "apps-root/wordpress"}, volume: "/var/www/html"},
}

// failingMigration is the entrypoint of the tag broken. It leaves data that the previous version cannot use.
const failingMigration = `#!/bin/sh
find "$DATA" -type f -exec truncate -s 7 {} +
echo the migration has failed
exit 1`

// pushAppImage pushes the tags 1, 2 and broken. Debian has one version of each package, so 2 only has another digest.
func pushAppImage(h host, network *machine.Switch, name string) {
	image := appImages[name]

	var layers []v1.Layer
	for _, source := range append([]string{"jails-root/busybox"}, image.layers...) {
		part, file, _ := strings.Cut(source, "/")

		layer, err := loadLayer(part, file)()
		h.must(err)

		layers = append(layers, layer)
	}

	entrypoint := h.read("test/jails/testdata/apps/entrypoints/" + name)

	for tag, script := range map[string]string{"1": entrypoint, "2": entrypoint, "broken": failingMigration} {
		config := v1.Config{
			Entrypoint: []string{"/entrypoint"},
			Env:        []string{"DATA=" + image.volume, "VERSION=" + tag},
			StopSignal: image.stopSignal,
		}

		if image.volume != "" {
			config.Volumes = map[string]struct{}{image.volume: {}}
		}

		pushLayers(h, network, "apps/"+name+":"+tag, config, append(layers, entrypointLayer(h, script))...)
	}
}

func entrypointLayer(h host, script string) v1.Layer {
	var content bytes.Buffer

	archive := tar.NewWriter(&content)
	h.must(archive.WriteHeader(&tar.Header{Name: "entrypoint", Mode: 0o755, Size: int64(len(script))}))

	_, err := io.WriteString(archive, script)
	h.must(errors.Join(err, archive.Close()))

	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(content.Bytes())), nil
	})
	h.must(err)

	return layer
}

// The override files, which leave the application's own as it is.
const (
	backupSecret = "x-keel: {secrets: {backups: {RESTIC_REPOSITORY: /srv/backups, RESTIC_PASSWORD: secret}}}\n"

	protectVolume = backupSecret + `services: {db: {x-keel: {updateTrial: {minReadySeconds: 1}}}}
volumes: {data: {x-keel: {backup: {secret: backups, every: 24h}}}}`

	protectDirectory = backupSecret + `services: {db: {x-keel: {updateTrial: {minReadySeconds: 1},
  binds: [{source: ./data, backup: {secret: backups, every: 24h}}]}}}`
)

// A deployment is an application in /root/app of its own host.
type deployment struct {
	host

	app application
}

func deploy(t *testing.T, app application) deployment {
	parts.Need(t, app.root, "restic")

	node := boot(t)
	network := machine.NewSwitch(t, "192.0.2.254/24")
	network.Attach(t, node.Host, "192.0.2.1/24")

	peer := startRegistry(node, network)
	for _, image := range app.images {
		pushAppImage(peer, network, image)
	}

	files, err := filepath.Glob("testdata/apps/" + app.name + "/*")
	node.must(err)

	for _, file := range files {
		node.write("/root/app/"+filepath.Base(file), node.read("test/jails/"+file))
	}

	node.installRestic()
	node.write("/etc/keel/keel.yaml",
		"jail-agent: {registry-ca: /etc/keel/ca.pem, min-ready: 1s, allow-backup-path: [/srv/backups], user-namespaces: "+
			strconv.FormatBool(os.Getenv("KEEL_TEST_USERNS") != "")+"}")
	node.sh("systemctl enable --now keel-jail-agent")

	return deployment{node, app}
}

const upAndWait = "cd app; keel compose up -d --wait"

// startFirstTime allows no service a second try.
func (d deployment) startFirstTime() {
	d.Helper()

	d.sh(upAndWait)
	d.eventually(d.app.read)
	d.store("note-1")
	d.fails("keel get jails -o yaml | grep 'restarts: [1-9]'", "^$")
}

func (d deployment) store(note string) {
	d.Helper()

	d.sh("NOTE=" + note + "; " + d.app.write)
	d.eventually(d.app.read + " | grep " + note)
}

// has waits for the application to answer with exactly these notes.
func (d deployment) has(notes string) {
	d.Helper()

	d.eventually(d.app.read + " >answer; grep -o 'note-[0-9]' answer | sort -u | xargs | grep -x '" + notes + "'")
}

func (d deployment) liveThroughChanges() {
	override := protectVolume
	if strings.Contains(d.sh("cat app/compose.yaml"), "./data") {
		override = protectDirectory
	}

	d.write("/root/app/compose.override.yaml", override)
	d.startFirstTime()

	volume := d.sh("keel get volumes | grep -o '^app-data[^ ]*'")
	backup := d.sh("keel volume backup " + volume + " >/dev/null; keel volume backups " + volume + " | awk 'END { print $1 }'")

	d.Log("an upgrade")
	d.write("/root/app/.env", "VERSION=2\nDB_VERSION=2\n")
	d.sh(upAndWait)
	d.prints("for jail in app db; do keel exec app-$jail -- sh -c 'echo $VERSION'; done", "^2\n2$")
	d.has("note-1")
	d.store("note-2")

	d.Log("a failed migration")
	d.fails("export DB_VERSION=broken; "+upAndWait, "rolled back with its data")
	d.has("note-1 note-2")

	d.Log("a reboot")
	d.must(d.Reboot(d.Context()))
	d.has("note-1 note-2")

	d.Log("a restore")
	d.sh("keel volume restore " + volume + " " + backup + " --yes")
	d.has("note-1")
}

var soakStarts = flag.Int("first-starts", 10, "how often a soak starts each application from nothing")

// TestSoakApplications runs two applications once. With KEEL_SOAK=1 it runs all, each with ten first starts.
func TestSoakApplications(t *testing.T) {
	t.Parallel()

	selected := applications[:2]
	firstStarts := 1

	if os.Getenv("KEEL_SOAK") == "1" {
		selected = applications
		firstStarts = *soakStarts
	}

	for _, app := range selected {
		t.Run(app.name, func(t *testing.T) {
			t.Parallel()

			d := deploy(t, app)

			for range firstStarts - 1 {
				d.startFirstTime()
				d.sh("cd app; keel compose down --volumes; rm -rf data")
				d.fails("keel get volumes | grep app-", "^$")
			}

			d.liveThroughChanges()
		})
	}
}
