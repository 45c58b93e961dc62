//go:build freebsd_vm

package freebsd

import (
	"fmt"
	"testing"
)

// galleryFile has one service with all data. Version 2 of its image damages the data, and does not become ready.
const galleryFile = `name: gallery
services:
  web:
    image: example.com/shop:1
    pull_policy: never
    entrypoint: [/bin/sh, -c]
    command: ["test $$VERSION != 2 || { echo damaged >/data/rows; echo new >/photos/new; exit 1; }; exec workload rows v$$VERSION"]
    ports: ["8080:80"]
    volumes: [data:/data, photos:/photos]
    healthcheck: {test: [CMD, /bin/workload, get, "http://127.0.0.1"], interval: 5s, timeout: 30s}
    restart: always
volumes:
  data:
    x-keel: {backup: {secret: backups, every: 1h}}
  photos:
    x-keel: {library: true, backup: {secret: backups, every: 1h}}
`

func TestUpdate_protectsDataAndLeavesALibraryAlone(t *testing.T) {
	h := hosts(t, 1)[0]

	const (
		compose = "cd /srv/gallery; keel compose "
		photos  = "/zroot/keel/volumes/gallery-photos"
	)

	get := "./workload get http://" + h.address() + ":8080"
	moveTag := func(version int) { h.run(fmt.Sprintf("VERSION=%d\n%s", version, importImage)) }

	h.enableBackups()
	h.run("keel apply -f secret.yaml; mkdir -p /srv/gallery")
	h.afterwards("while pgrep -qx restic; do sleep 1; done; " + compose + "down --volumes; keel delete secret backups; rm -r /srv/gallery")
	h.write("/srv/gallery/compose.yaml", []byte(galleryFile))

	moveTag(0)
	h.run(compose + "up --wait")
	h.run(get + "/row/1; echo old >" + photos + "/old")

	t.Log("a good version")
	moveTag(1)
	h.run(compose + "update")
	h.prints(get+"; "+get+"/rows", `(?s)\Av1 .*\n1\z`)

	t.Log("a bad version")
	moveTag(2)
	h.fails(compose+"update", "rolled back")
	h.eventually(get + " | grep v1")
	h.prints(get+"/rows; ls "+photos, `\A1\nnew\nold\z`)

	t.Log("a version that only seems good")
	moveTag(3)
	h.run(compose + "update")
	h.run(get + "/row/2")
	h.run(compose + "rollback --restore-data")
	h.prints(get+"; "+get+"/rows", `(?s)\Av1 .*\n1\z`)

	t.Log("a backup of the live files")
	h.run("keel volume backup gallery-photos")
	h.prints("keel volume verify gallery-photos", "verified backup")
	h.prints("zfs list -H -t snapshot zroot/keel/volumes/gallery-photos", `\A\z`)

	t.Log("a project that wheel can change")
	h.run("chmod g+w /srv/gallery/compose.yaml")
	h.fails(compose+"update", "another user can write")
}
