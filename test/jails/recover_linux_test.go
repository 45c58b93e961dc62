package jails

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/tlspu/keel/test/support/doctest"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// A loss is a network on which a host with the project /srv/app is replaced by a blank one.
type loss struct {
	testing.TB

	network *machine.Switch
	rest    *restServer
	hosts   int
}

const inProject = "cd /srv/app; "

func newLoss(t *testing.T) *loss {
	t.Parallel()

	return startLoss(t)
}

func startLoss(t testing.TB) *loss {
	network := machine.NewSwitch(t, "192.0.2.254/24")

	return &loss{TB: t, network: network, rest: startRestServer(t, network, 0)}
}

// boot returns a host that has nothing but Keel and restic.
func (l *loss) boot() host {
	l.hosts++

	node := boot(l.TB)
	l.network.Attach(l.TB, node.Host, fmt.Sprintf("192.0.2.%d/24", 10+l.hosts))
	node.installRestic()

	return node
}

// restSecret is the part of a Compose file that declares the repository.
func (l *loss) restSecret() string {
	return "x-keel: {secrets: {backups: {RESTIC_REPOSITORY: '" + l.rest.url + "/keel/', RESTIC_PASSWORD: change-this-too}}}\n"
}

// deploy starts one of testdata/apps with an override file, and stores a note.
func (l *loss) deploy(node host, app application, override string) deployment {
	parts.Need(l.TB, app.root, "dumps-root")

	peer := startRegistry(node, l.network)
	for _, image := range app.images {
		pushAppImage(peer, l.network, image)
	}

	node.write("/srv/app/compose.yaml", node.read("test/jails/testdata/apps/"+app.name+"/compose.yaml"))
	node.write("/srv/app/compose.override.yaml", override)

	const nginx = registry + "/library/nginx:1.27"

	node.write("/etc/keel/keel.yaml", "jail-agent: {registry-ca: /etc/keel/ca.pem, min-ready: 1s, ingress-image: '"+nginx+"'}")
	node.sh("systemctl enable --now keel-jail-agent; keel image pull " + nginx + "; " + inProject + "keel compose up -d --wait")

	d := deployment{node, app}
	d.eventually(app.read)
	d.store("note-1")

	return d
}

// replace switches a host off, and returns a blank one that can log in to the registry.
func (l *loss) replace(old host) host {
	login, _ := os.ReadFile(old.Root() + "/root/.docker/config.json") // some hosts have none

	old.Off()

	blank := l.boot()
	if login != nil {
		blank.write("/root/.docker/config.json", string(login))
	}

	return blank
}

// startSFTP boots a server with OpenSSH, and returns a script that sets the variables of a repository on it.
func (l *loss) startSFTP() (server host, variables string) {
	server = host{l.TB, machine.Boot(l.TB, machine.Options{Root: "server-root"})}
	l.network.Attach(l.TB, server.Host, "192.0.2.3/24")

	server.sh(`useradd -m -p '*' backups; ssh-keygen -A; ssh-keygen -q -t ed25519 -N '' -f key
		install -D -m 644 key.pub /home/backups/.ssh/authorized_keys; systemctl restart ssh`)

	const script = `export RESTIC_REPOSITORY=sftp:backups@192.0.2.3:keel
export RESTIC_PASSWORD=hunter2
export SSH_PRIVATE_KEY='%s'
export SSH_HOST_KEY='%s'
`

	return server, fmt.Sprintf(script, server.sh("cat key"), server.sh("cat /etc/ssh/ssh_host_ed25519_key.pub"))
}

func TestRecover_wordPressFromSFTP(t *testing.T) {
	const override = `x-keel: {secrets: {backups: {RESTIC_REPOSITORY: $RESTIC_REPOSITORY, RESTIC_PASSWORD: $RESTIC_PASSWORD,
  SSH_PRIVATE_KEY: $SSH_PRIVATE_KEY, SSH_HOST_KEY: $SSH_HOST_KEY}}}
services: {web: {x-keel: {ingress: {host: example.com, port: 80, protocol: HTTP}}}}
volumes: {data: {x-keel: {backup: {secret: backups, every: 24h}}}}`

	l := newLoss(t)
	server, variables := l.startSFTP()

	old := l.boot()
	old.install(server.Root() + "/usr/bin/ssh")
	old.write("/srv/app/.env", variables)

	d := l.deploy(old, applications[0], override)
	d.sh("chmod 600 /srv/app/.env; systemctl enable --now keel-update@srv-app.timer; keel volume backup app-data")

	t.Log("the first verification needs no setting, and starts the whole application")
	d.eventually("keel status | grep 'application/app: backups last verified 20'")
	d.fails("keel status | grep 'was checked\\|not started'", "^$")

	project := d.sh(inProject + "stat -c '%n %a' . .env *; cat .env *")

	t.Log("the registry's tag moves on, and the host is lost")
	pushLayers(old, l.network, "apps/wordpress:1", images["busybox"].config, entrypointLayer(old, "exit 1"))

	d.host = l.replace(old)

	const takeOver = "keel compose recover --take-over"

	d.fails(variables+takeOver, "needs ssh: install openssh-client")
	d.install(server.Root() + "/usr/bin/ssh")
	d.fails(variables+"SSH_HOST_KEY="+quote(server.sh("cat key.pub"))+"; "+takeOver, "key is not the one in SSH_HOST_KEY")
	d.fails(variables+takeOver, `(?s)/srv/app/\.env.*app-data from backup.*registry-ca.*keel-update@srv-app.timer.*port 8080.*confirm with --yes`)
	d.sh("test ! -e /srv/app; ! grep -s registry-ca /etc/keel/keel.yaml")

	d.prints(variables+takeOver+" --yes", "application app is recovered in /srv/app")
	d.has("note-1")
	d.eventually("curl -fsS -H 'Host: example.com' '127.0.0.1/index.php?rest_route=/wp/v2/categories' | grep note-1")
	d.sh("systemctl is-active keel-update@srv-app.timer; keel volume backup app-data")

	if recovered := d.sh(inProject + "stat -c '%n %a' . .env *; cat .env *"); recovered != project {
		t.Errorf("the project is\n%s\nwant\n%s", recovered, project)
	}

	d.prints(variables+takeOver+" --yes", "is recovered")
	d.fails("journalctl -u keel-jail-agent | grep 'hunter2\\|PRIVATE KEY'", "^$")
}

// recoveryIn returns the command in a section of the manual, for the application app.
func (h host) recoveryIn(heading string) string {
	return strings.ReplaceAll(doctest.Section(h, dataGuide, heading).Code(h, "sh"), "notes", "app")
}

// TestRecover_postgresAfterADrill has a dump in a directory, and a job between the database and the server.
func TestRecover_postgresAfterADrill(t *testing.T) {
	const override = `services: {db: {x-keel: {binds: [{source: ./data, backup: {secret: backups, every: 24h, dump: {database: postgres}}}]}}}`

	l := newLoss(t)
	variables := l.rest.variables("keel")

	d := l.deploy(l.boot(), applications[1], l.restSecret()+override)
	volume := d.sh("keel get volumes | grep -o '^app-data[^ ]*'")

	d.sh("keel volume backup " + volume)
	d.prints("keel volume verify "+volume, "^[^\n]*$")
	d.sh("keel volume extract " + volume + " /dump; grep -q note-1 dump")
	d.fails(variables+"keel compose recover --yes", "exists, and differs|is deployed on this host")

	d.host = l.replace(d.host)
	before := d.sh(variables + "restic list snapshots --no-lock")

	d.prints(variables+d.recoveryIn("Run a drill"), "the drill of application app has succeeded")
	d.prints("keel exec app-db -- psql -U postgres -At app -c 'select name from domains'", "^note-1$")
	d.fails(d.app.read, "")
	d.fails("keel exec app-db -- wget -T 2 -O- http://192.0.2.254:8000/keel/keys/", "")
	d.fails("keel volume backup "+volume, "no jail has started with a backup")
	d.prints(variables+"restic list snapshots --no-lock", "^"+before+"$")

	d.fails(variables+"keel compose recover --take-over --yes", `run keel compose -p app down --volumes in "/srv/app"`)
	d.sh(inProject + "keel compose -p app down --volumes")
	d.fails(variables+"keel compose recover --take-over --yes", "/srv/app/data has files|volume app-data.* exists")
	d.sh("rm -r /srv/app/data")

	d.sh(variables + d.recoveryIn("Recover a Compose application"))
	d.has("note-1")
	d.prints(inProject+"keel compose up -d --wait", "unchanged jail/app-db")
	d.prints("keel status", "no problems")
}

// gallery has an image that no registry has, a library, and a directory with data.
const (
	gallery = `services:
  web: {image: localhost/gallery:1, restart: always, command: [httpd, -f, -h, /photos], stop_signal: SIGKILL, ports: ["8080:80"],
    volumes: ["./photos:/photos", "./motd:/etc/motd:ro"], depends_on: {db: {condition: service_healthy}}}
  db: {image: localhost/gallery:1, restart: always, command: [sleep, 1d], stop_signal: SIGKILL, volumes: ["./db:/db"],
    healthcheck: {test: "! grep -s corrupt /db/rows", interval: 1s}}
`
	galleryBackups = `services:
  web: {x-keel: {binds: [{source: ./photos, library: true, backup: {secret: backups, every: 24h, exclude: [/thumbs]}}]}}
  db: {x-keel: {binds: [{source: ./db, backup: {secret: backups, every: 24h}}]}}
`
	smallDisk = "mkdir -p /var/db/keel; mount -t tmpfs -o size=300m,mode=700 small /var/db/keel\n"
	checksums = inProject + "find photos db motd -type f ! -path '*/thumbs/*' | sort | xargs cksum"
)

func (l *loss) declareGallery(node host) {
	layer := must.Get(images["busybox"].layer())
	config := &v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, Config: v1.Config{Env: []string{"TITLE=Cats"}}}
	image := must.Get(mutate.AppendLayers(must.Get(mutate.ConfigFile(empty.Image, config)), layer))
	node.must(tarball.WriteToFile(node.Root()+"/root/image.tar", must.Get(name.NewTag("localhost/gallery:1")), image))

	node.write("/etc/keel/keel.yaml", "jail-agent: {min-ready: 0s}")
	node.write("/srv/app/compose.yaml", gallery)
	node.write("/srv/app/compose.override.yaml", l.restSecret()+galleryBackups)
	node.write("/srv/app/motd", "hello")
	node.sh("systemctl enable --now keel-jail-agent; keel image import localhost/gallery:1 image.tar")
}

// deployGallery runs a script on a new host, and starts the gallery there. It also returns the names of the volumes.
func (l *loss) deployGallery(script string) (node host, photos, db string) {
	node = l.boot()
	node.sh("mkdir -p /srv/app; " + inProject + `mkdir -p photos/2026 photos/thumbs db; echo row >db/rows; echo small >photos/thumbs/a
		echo cat >photos/2026/cat; head -c 3M /dev/urandom >photos/2026/dog
		` + script)

	l.declareGallery(node)
	node.sh(inProject + "keel compose up -d --wait")

	return node, node.sh("keel get volumes | grep -o '^app-photos[^ ]*'"), node.sh("keel get volumes | grep -o '^app-db[^ ]*'")
}

func (h host) hasChecksums(want string) {
	h.Helper()

	if got := h.sh(checksums); got != want {
		h.Errorf("the files are\n%s\nwant\n%s", got, want)
	}
}

// TestRecover_aLibraryAndBadInput has a library that is larger than the agent's disk.
func TestRecover_aLibraryAndBadInput(t *testing.T) {
	l := newLoss(t)
	old, photos, _ := l.deployGallery(smallDisk + "yes | head -c 310M >photos/video")
	files := old.sh(checksums)

	old.eventually("keel status | grep 'application/app: backups last verified 20'")

	t.Log("files come back from a library")
	old.sh("keel volume extract " + photos + " 2026/cat; grep -x cat cat; keel volume extract " + photos + " 2026 /tmp; diff -r /tmp/2026 /srv/app/photos/2026")
	old.fails("keel volume extract "+photos+" 2026/cat", "exists")
	old.fails("keel volume extract "+photos+" thumbs/a", "has no")

	backup := old.sh("keel volume backups " + photos + " | awk 'END { print $1 }'")
	old.sh(inProject + "rm photos/2026/dog; echo new >photos/new; keel volume restore " + photos + " " + backup + " --yes; rm photos/new")
	old.hasChecksums(files)

	t.Log("a forgotten override file ends no backup")
	old.fails(inProject+"keel compose -f compose.yaml up -d", "would end the backups.*--drop-backups")

	node := l.replace(old)
	variables := l.rest.variables("keel")
	takeOver := variables + "keel compose recover app --take-over --yes"

	node.sh(smallDisk)
	node.fails(variables+"RESTIC_PASSWORD=wrong keel compose recover", "password")
	node.fails(variables+"keel compose recover shop", `name one of the applications.*app`)

	node.write("/srv/app/motd", "mine")
	node.fails(takeOver, `/srv/app/motd" exists, and differs`)

	t.Log("the library's disk is too small")
	node.sh("rm /srv/app/motd; mkdir /srv/app/photos; mount -t tmpfs -o size=300m small /srv/app/photos")
	node.fails(takeOver, "space")
	node.sh("mount -o remount,size=700m /srv/app/photos")

	t.Log("the command and the agent are killed")
	node.sh(takeOver + " >/dev/null 2>&1 &\nuntil test -e /srv/app/photos/.keel-restore; do kill -0 $!; done; kill -9 $!; " + sigkillAgent)
	node.eventually("keel get volumes")

	node.prints(takeOver, "is recovered")
	node.hasChecksums(files)
	node.prints("keel exec app-web -- sh -c 'echo $TITLE'", "^Cats$")
	node.prints("curl -fsS 127.0.0.1:8080/2026/cat; ls -A /srv/app/photos", "^cat\n2026\nvideo$")
}

// TestRecover_volumesOfADeployedProject recovers without the project, as backups of earlier versions require.
func TestRecover_volumesOfADeployedProject(t *testing.T) {
	l := newLoss(t)
	old, photos, db := l.deployGallery("")
	files := old.sh(checksums)

	old.sh("keel volume backup " + photos + "; keel volume backup " + db)

	node := l.replace(old)
	l.declareGallery(node)

	node.fails(inProject+"keel compose up -d --wait", "has backups")
	node.sh(inProject + "keel volume restore app --application --take-over --yes; keel compose up -d --wait")
	node.hasChecksums(files)
}

func TestVerification_findsDamage(t *testing.T) {
	l := newLoss(t)
	node, photos, db := l.deployGallery("")

	node.eventually("keel status | grep 'application/app: backups last verified 20'")

	packs := func() []string {
		return strings.Fields(node.sh(l.rest.variables("keel") + "restic list packs --no-lock"))
	}

	// hide removes the largest pack that a script has added, until the returned function is called.
	hide := func(script string) (restore func()) {
		before := packs()
		node.sh(script)

		var largest string
		var content []byte

		for _, pack := range packs() {
			file := l.rest.dir + "/keel/data/" + pack

			if data, _ := os.ReadFile(file); !slices.Contains(before, pack) && len(data) > len(content) {
				largest = file
				content = data
			}
		}

		node.must(os.Remove(largest))

		return func() { node.must(os.WriteFile(largest, content, 0o600)) }
	}

	for _, script := range []string{
		"head -c 1M /dev/urandom >photos/new; keel volume backup " + photos,
		"head -c 1M /dev/urandom >db/new; keel volume backup " + db,
		"head -c 1M /dev/urandom >motd; keel volume backup " + db,
	} {
		restore := hide(inProject + script)
		node.fails("keel volume verify "+db, "restic check")
		node.fails("keel status", "verif")

		restore()
	}

	node.sh("keel volume verify " + db + "; keel status")

	t.Log("the data is intact, but the service rejects it")
	node.sh(inProject + "echo corrupt >db/rows; keel volume backup " + db + "; echo row >db/rows")
	node.fails("keel volume verify --probe-timeout 5s "+db, "jail app-db does not work on backup")
	node.fails("ls /var/db/keel/data | grep _verify", "^$")
}

// TestRecover_fromTheCopyOfARepairedRepository follows the manual for a nightly backup, a repair, one file and a second
// copy. The first repository is then lost with the host.
func TestRecover_fromTheCopyOfARepairedRepository(t *testing.T) {
	l := newLoss(t)
	old, _, db := l.deployGallery("head -c 5M /dev/urandom >db/report.txt; chown 70:71 db/report.txt; chmod 660 db/report.txt")
	files := old.sh(checksums)

	follow := func(heading string) string {
		return strings.ReplaceAll(old.commands(dataGuide, heading), "uploads", db)
	}

	nightly := strings.TrimSpace(doctest.Section(t, dataGuide, "Back up every night").Code(t, "yaml"))
	old.write("/srv/app/compose.override.yaml", l.restSecret()+strings.Replace(galleryBackups, "backup: {secret: backups, every: 24h}", nightly, 1))
	old.sh(inProject + "keel compose up -d --wait; systemctl enable keel-alert.timer")
	old.eventually("keel status | grep 'application/app: backups last verified 20'")
	old.prints("date +%R -d @$(curl -s 127.0.0.1:7623/metrics | awk '/^keel_volume_backup_due.*"+db+"/ { printf \"%d\", $2 }')", "^03:00$")

	size := func(file string) int { return int(must.Get(os.Stat(file)).Size()) }
	packs := must.Get(filepath.Glob(l.rest.dir + "/keel/data/*"))
	report := slices.MaxFunc(packs, func(a, b string) int { return size(a) - size(b) })

	t.Log("a corrupt pack is repaired, or the error says what to do with it")
	old.must(os.WriteFile(report, make([]byte, size(report)), 0o600))
	old.fails("keel volume verify "+db, "the repository is damaged, so run keel volume backup")

	if out, err := old.try("keel volume backup " + db); err != nil {
		if !strings.Contains(out, "move the file "+filepath.Base(report)) {
			t.Fatalf("the backup has failed: %s", out)
		}

		old.must(os.Remove(report))
	}

	old.sh(follow("Repair a damaged repository"))
	old.eventually("keel status")
	old.prints(follow("Get one file back")+"cmp report.txt /srv/app/db/report.txt; stat -c '%u:%g %a' report.txt", "\n70:71 660$")

	old.sh(l.rest.variables("keel") + "SECOND=" + l.rest.url + "/second/\n" + doctest.Section(t, dataGuide, "Keep a second copy").Code(t, "sh"))

	node := l.replace(old)
	node.must(os.RemoveAll(l.rest.dir + "/keel"))

	node.prints(l.rest.variables("second")+node.recoveryIn("Recover a Compose application"),
		"(?s)Not recovered:.*the host's alerts.*is recovered.*the original host sent alerts")
	node.hasChecksums(files)
}
