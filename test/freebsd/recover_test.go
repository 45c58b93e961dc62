//go:build freebsd_vm

package freebsd

import "testing"

// notesFile has an image that no registry has, takes a value from .env, and is unhealthy without its directory conf.
const notesFile = `name: notes
services:
  web:
    image: example.com/shop:1
    entrypoint: [/bin/workload, rows, $TEXT]
    ports: ["8080:80"]
    volumes: [data:/data, ./conf:/etc/notes]
    healthcheck: {test: read url </etc/notes/url && /bin/workload get $$url, interval: 5s, timeout: 30s}
    restart: always
volumes:
  data:
    x-keel: {backup: {secret: backups, every: 24h}}
x-keel: {secrets: {backups: {RESTIC_REPOSITORY: /var/backups/keel/notes, RESTIC_PASSWORD: example}}}
`

const (
	inNotes      = "cd /srv/notes; keel compose "
	recoverNotes = "RESTIC_REPOSITORY=/var/backups/keel/notes RESTIC_PASSWORD=example keel compose recover notes"
	backUpNotes  = "keel volume backup notes-data"
)

// startNotes deploys the application notes, and stores one row. It returns the command that asks the published port.
func (h host) startNotes() (get string) {
	h.Helper()
	get = "./workload get http://" + h.address() + ":8080"

	h.enableBackups()
	h.Cleanup(h.loseNotes)

	h.run("VERSION=7\n" + importImage)
	h.run("mkdir -p /srv/notes/conf; cd /srv/notes; echo http://127.0.0.1 >conf/url; echo TEXT=first >.env; chmod 600 .env")
	h.write("/srv/notes/compose.yaml", []byte(notesFile))
	h.run(inNotes + "up --wait")
	h.run(get + "/row/1")

	return get
}

// loseNotes leaves nothing of the application but its backups.
func (h host) loseNotes() {
	h.Helper()

	h.eventually("test -d /srv/notes || exit 0; " + inNotes + "down --volumes")
	h.eventually("rm -rf /srv/notes; ! keel image list | grep shop:1 || keel image rm example.com/shop:1")
}

func TestRecover_afterADrill(t *testing.T) {
	h := hosts(t, 1)[0]

	const project = "cd /srv/notes; stat -f '%N %Lp' . .env * conf/*; cat .env *.yaml conf/*"

	get := h.startNotes()

	t.Log("the first verification needs no setting")
	h.eventually(backUpNotes)
	h.eventually("keel status | grep 'application/notes: backups last verified 20'")
	h.prints("cd $(mktemp -d); keel volume extract notes-data rows >/dev/null; cat rows", `\A1\z`)

	before := h.run(project)
	h.loseNotes()

	t.Log("a drill")
	h.prints(recoverNotes+" --yes", "the drill of application notes has succeeded")
	h.prints("jexec keel-notes-web /bin/workload get http://127.0.0.1/rows", `\A1\z`)
	h.fails(get, "")

	h.run("daemon -f -p outside.pid ./workload serve outside")
	h.afterwards("pkill -F outside.pid")
	h.eventually("./workload get http://" + h.address())
	h.fails("jexec keel-notes-web /bin/workload get http://"+h.address(), "")
	h.loseNotes()

	t.Log("the recovery")
	h.prints(recoverNotes+" --take-over --yes", "application notes is recovered in /srv/notes")
	h.prints(get+"; "+get+"/rows", `(?s)\Afirst .*\n1\z`)
	h.prints(inNotes+"exec -T web sh -c 'echo is $VERSION'", `\Ais 7\z`)
	h.prints(inNotes+"up --wait", `unchanged +jail/notes-web`)
	h.eventually(backUpNotes)

	if after := h.run(project); after != before {
		t.Errorf("the project is\n%s\nwant\n%s", after, before)
	}
}

// A Jail with a base image joins the application. The guide adds programs to such an image in place.
func TestRecover_bringsTheCurrentBaseImage(t *testing.T) {
	h := hosts(t, 1)[0]

	const (
		dataset = "zroot/keel/base/helper"
		remove  = "! keel get jails helper || keel delete jail helper --wait; keel image rm base/helper"
	)

	h.startNotes()
	h.afterwards(remove)

	h.run(`tar -cf - -C /zroot/keel/base/system bin/sleep etc/passwd etc/group libexec lib | keel image import base/helper -
		echo old >/` + dataset + "/etc/program")

	h.write("helper.yaml", []byte(`{apiVersion: keel/v1, kind: Jail, metadata: {name: helper, labels: {keel.tlspu.io/application: notes}},
		spec: {image: base/helper, command: [/bin/sleep, "10000"], restartPolicy: Always}}`))
	h.run("keel apply -f helper.yaml --wait")
	h.eventually(backUpNotes)

	h.run("echo new >/" + dataset + "/etc/program; keel apply -f helper.yaml --wait --recreate")

	t.Log("as after zfs load-key, the image is not mounted")
	h.eventually("zfs mount " + dataset + " || :; zfs unmount " + dataset + "; " + backUpNotes)

	h.run(remove)
	h.loseNotes()

	h.run(recoverNotes + " --take-over --yes")
	h.prints("cat $(jls -j keel-helper path)/etc/program", `\Anew\z`)
}
