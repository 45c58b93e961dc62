package jails

import (
	"os/exec"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

func TestBackups_insideAUserNamespace(t *testing.T) {
	t.Parallel()
	parts.Need(t, "restic")

	h := host{t, machine.Boot(t, machine.Options{Root: "jails-root", Containers: true, UserNamespace: true})}
	h.installPackage()

	restic, err := exec.LookPath("restic")
	h.must(err)
	h.install(restic)

	h.write("/etc/keel/keel.yaml", "jail-agent: {allow-backup-path: [/srv], min-ready: 1s, backup-max-pause: 1m}")
	h.write("/root/secret.yaml", `{apiVersion: keel/v1, kind: Secret, metadata: {name: backups},
  stringData: {RESTIC_REPOSITORY: /srv/backups, RESTIC_PASSWORD: password}}`)

	h.prints("keel jail-agent preflight", "absent +user namespaces: this host is a container")
	h.sh("systemctl start keel-jail-agent; keel image import base/busybox /images/busybox.tar.gz; keel apply -f secret.yaml")
	h.sh(h.declare("db", "sleep 1d", "volumes: [{name: data, mountPath: /data, backup: {secret: backups, every: 1h}}]") + " --wait")

	h.sh(`keel exec db -- sh -c 'echo saved >/data/row; chown 70 /data/row'
		keel volume backup data
		keel exec db -- rm /data/row
		keel volume restore data "$(keel volume backups data | awk 'END { print $1 }')" --yes`)

	h.prints("keel exec db -- sh -c 'cat /data/row; stat -c %u /data/row'", "^saved\n70$")
}
