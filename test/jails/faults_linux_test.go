package jails

import "testing"

// TestFaults runs its cases on one host, whose state directory is small enough to fill.
func TestFaults(t *testing.T) {
	t.Parallel()
	node := boot(t)
	node.sh("mount -t tmpfs -o size=280m,mode=700 small /var/db/keel")
	node.tutorial("Install the agent")
	node.sh("keel image import base/busybox /images/busybox.tar.gz")
	run := func(name string, test func(node host)) {
		t.Run(name, func(t *testing.T) { test(host{t, node.Host}) })
	}

	run("a liveness failure under Never stays a failure until it is corrected", func(node host) {
		apply := node.declare("sick", "sleep 1d", "restartPolicy: Never", "livenessProbe: {tcpSocket: {port: 1}, failureThreshold: 1}", "readinessProbe: {tcpSocket: {port: 1}}")
		node.fails(apply+" --wait", "liveness probe failed")
		node.fails("systemctl restart keel-jail-agent; "+apply, "liveness probe failed")
		node.prints(node.declare("sick", "sleep 1d", "restartPolicy: Never")+"; keel get jail/sick", "Running")
	})
}
