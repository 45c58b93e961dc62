package jails

import (
	"fmt"
	"testing"
)

// TestBackups_ofReplicas has three nodes create and use one repository at the same time.
func TestBackups_ofReplicas(t *testing.T) {
	t.Parallel()

	c := bootWithBackups(t)

	c.write("/root/store.yaml", `{apiVersion: keel/v1, kind: Service, metadata: {name: store},
		spec: {replicas: 3, minReadySeconds: 0, template: {
			image: "`+registry+`/library/busybox:1", stopGracePeriod: 0s,
			command: [/bin/sh, -c, "hostname >/data/name; sleep 1d"],
			readinessProbe: {exec: {command: [test, -e, /data/ready]}, timeoutSeconds: 9},
			volumes: [{name: data, mountPath: /data, backup: {secret: backups, every: 1h, keep: {last: 1}}}]}}}`)

	// The replicas never get ready, so no backup begins by itself.
	c.sh(asOperator + "keel apply -f backup-secret.yaml")
	_, _ = c.try(asOperator + "keel apply -f store.yaml --timeout 1s")

	for i := range c.nodes {
		c.eventually(asOperator + fmt.Sprintf("keel exec store-%d -- test -s /data/name", i))
	}

	// One may meet the lock of another's retention.
	t.Log(c.sh(asOperator + "for i in 0 1 2; do keel volume backup store-$i-data & done; wait"))

	for i := range c.nodes {
		c.eventually(asOperator + fmt.Sprintf("keel volume backup store-%d-data", i))
		c.nodes[0].prints(
			resticVariables+fmt.Sprintf("restic -q dump latest --tag keel-volume=store-%d-data /name", i),
			fmt.Sprintf("^store-%d$", i),
		)
	}

	c.nodes[0].prints(resticVariables+"restic -q check; restic -q list keys | wc -l", "(?m)^1$")
}
