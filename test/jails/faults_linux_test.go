package jails

import (
	"fmt"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
)

// TestFaults runs its cases on one host, whose state directory is small enough to fill.
func TestFaults(t *testing.T) {
	t.Parallel()
	node := boot(t)
	node.sh("mount -t tmpfs -o size=280m,mode=700 small /var/db/keel")
	node.tutorial("Start the agent")
	node.sh("keel image import base/busybox /images/busybox.tar.gz")
	run := func(name string, test func(node host)) {
		t.Run(name, func(t *testing.T) { test(host{t, node.Host}) })
	}

	run("jails that start and end together share the network and leave nothing behind", func(node host) {
		const jails = 16
		together := func(command string) {
			node.sh(fmt.Sprintf("seq %d | xargs -P %[1]d -I N %s", jails, command))
		}

		for i := 1; i <= jails; i++ {
			port := fmt.Sprintf("ports: [{containerPort: 80, hostPort: %d}]", 8000+i)
			node.declare(fmt.Sprint("many", i), "exec sleep 1d", port, "volumes: [{name: common, mountPath: /data, size: 1M}]")
		}

		together("keel apply -f manyN.yaml --wait")
		together("keel restart manyN")
		together("keel diff -f manyN.yaml")
		together("keel delete jail/manyN --wait")
		node.prints("keel volume rm common --yes >/dev/null; "+machine.JailLeaks, "^$")
		node.fails("journalctl -u keel-jail-agent | grep 'run failed'", "^$")
	})
	run("a liveness failure under Never stays a failure until it is corrected", func(node host) {
		apply := node.declare("sick", "sleep 1d", "restartPolicy: Never", "livenessProbe: {tcpSocket: {port: 1}, failureThreshold: 1}", "readinessProbe: {tcpSocket: {port: 1}}")
		node.fails(apply+" --wait", "liveness probe failed")
		node.fails("systemctl restart keel-jail-agent; "+apply, "liveness probe failed")
		node.prints(node.declare("sick", "sleep 1d", "restartPolicy: Never")+"; keel get jail/sick", "Running")
	})
	run("a superseded request fails", func(node host) {
		const deaf, grace = "trap '' TERM; touch /dev/shm/up; sleep 1d", "stopGracePeriod: 2m"
		const waiting = " >log 2>&1 & until grep -qs Waiting log; do sleep 0.1; done; "
		const result = "; if wait $!; then echo succeeded; fi; cat log; rm log"
		node.sh(node.declare("race", deaf, "readinessProbe: {tcpSocket: {port: 1}}") + "; cp race.yaml unready.yaml")
		ready := node.declare("race", deaf, grace, "readinessProbe: {exec: {command: [test, -e, /dev/shm/up]}, timeoutSeconds: 9}")
		node.prints("keel apply -f unready.yaml --wait"+waiting+ready+result, "another request has replaced the spec")
		node.prints("keel stop race"+waiting+"(keel start race >/dev/null 2>&1 &); until keel get jail/race | grep -q restarting; do sleep 0.1; done; "+
			node.declare("race", deaf, "stopGracePeriod: 1s")+result, "another request has started")
	})
	run("a removed secret stays out of the status", func(node host) {
		node.fails(node.declare("leak", "echo $P; exit 1", "env: [{name: P, value: hunter2, sensitive: true}]")+" --wait", `status 1 \(see`)
		node.fails(node.declare("leak", "exit 2")+" --wait", `status 2 \(see`)
		node.fails(node.declare("leak", "exit 3", "network: {address: 10.77.0.99/22}")+" --wait --recreate", `status 3 \(see`)
		node.sh("keel delete jail/leak --wait")
	})
	run("a mistyped user is rejected before the workload stops", func(node host) {
		node.sh(node.declare("typo", "sleep 1d"))
		node.fails(node.declare("typo", "sleep 1d", "user: nobdy"), "nobdy")
		node.fails(node.declare("typo", "sleep 1d", "files: [{path: /f, content: x, owner: nobdy}]"), "nobdy")
		node.prints("keel logs jail/typo; keel exec jail/typo -- true; keel get jail/typo", "Running")
	})
	run("a stopped jail is never ready", func(node host) {
		node.sh(node.declare("parked", "sleep 1d") + "; keel stop parked")
		node.fails(node.declare("parked", "sleep 2d")+" --wait", "keel start parked")
	})
	run("an unquoted secret stays out of the error", func(node host) {
		node.fails(node.declare("comma", "sleep 1d", "env: [{name: P, value: a,hunter2, sensitive: true}]"), `env\[0\]: has an unknown key`)
	})
	run("a volume that the runtime would hide is rejected", func(node host) {
		node.fails(node.declare("hidden", "sleep 1d", "volumes: [{name: hidden, mountPath: /sys/data, size: 1M}]"), "has its own /sys/data")
		node.fails("keel get jail/hidden", "there is no jail")
	})
	run("a removed file disappears, unless the image has it", func(node host) {
		node.sh("touch /var/db/keel/data/base+busybox/fs/empty")
		node.sh(node.declare("files", "sleep 1d", "files: [{path: /etc/nologin, content: x}, {path: /empty, content: x}]"))
		node.sh(node.declare("files", "sleep 1d") + "; keel exec files -- test ! -e /etc/nologin -a -e /empty")
	})
	run("a jail that fills the disk can be stopped and deleted", func(node host) {
		for _, stop := range []string{"keel stop full; ", ""} {
			node.sh(node.declare("full", "sleep 1d", "resources: {cpu: 1, memory: 1G}"))
			node.fails("keel exec full -- dd if=/dev/zero of=/fill bs=1M", "No space left")
			node.sh(stop + "keel delete jail/full --wait")
		}
	})
}
