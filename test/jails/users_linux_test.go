package jails

import (
	"testing"

	"github.com/tlspu/keel/test/support/doctest"
	"github.com/tlspu/keel/test/support/machine"
)

func TestUserNamespaces(t *testing.T) {
	t.Parallel()

	node, _ := bootWithSites(t)
	node.prints("keel jail-agent preflight || :", "ok +user namespaces")

	node.write("/root/shop/compose.yaml", `{volumes: {data: {}}, services: {
  db: {image: `+siteImage+`, restart: always, volumes: ["data:/data"]},
  web: {image: `+siteImage+`, restart: always, tty: true, ports: ["8080:80"]},
  old: {image: `+siteImage+`, restart: always, userns_mode: host}}}`)

	rootOf := func(service string) string {
		return node.sh("keel exec shop-" + service + " -- awk '{print $2}' /proc/self/uid_map")
	}

	expectRoots := func(want string) {
		t.Helper()

		if got := rootOf("db") + " " + rootOf("web") + " " + rootOf("old"); got != want {
			t.Errorf("the roots of db, web and old are %s, want %s", got, want)
		}

		node.eventually("curl -fsS -m 10 127.0.0.1:8080/cgi-bin/do?call | grep version")
		node.prints("keel exec shop-db -- stat -c %u /data/row; stat -c %u /var/db/keel/data/volumes+shop-data/fs/row", "^70\n70$")
	}

	node.sh("cd shop; keel compose up -d; keel exec shop-db -- sh -c 'touch /data/row; chown 70 /data/row'")
	expectRoots("0 0 0")

	example := doctest.Section(t, permissionsGuide, "Run a jail in a user namespace").Code(t, "yaml")
	node.write("/root/shop/compose.override.yaml", example)
	node.sh("cd shop; keel compose up -d; keel volume snapshot shop-data; keel compose run --rm db ls /data/row")
	expectRoots("2013265920 0 0")

	node.sh("sed -i 's/{/{user-namespaces: true, /' /etc/keel/keel.yaml; systemctl restart keel-jail-agent")
	node.eventually("keel get jail/shop-web | grep 'keel restart'")
	node.sh("keel restart shop-web; keel restart shop-old")
	node.eventually("cd shop; keel compose diff")
	expectRoots("2013265920 2013331456 0")

	node.sh("cd shop; keel compose down")
	node.prints(machine.JailLeaks, "^$")
}
