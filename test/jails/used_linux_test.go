package jails

import (
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/tlspu/keel/test/support/machine"
)

// TestUsedHost does to jails what happens on a host that has been in use for a while.
func TestUsedHost(t *testing.T) {
	t.Parallel()

	node := bootWithPodman(t)
	node.sh("keel image import base/busybox /images/busybox.tar.gz")

	for _, tt := range []struct {
		name string
		test func(host)
	}{
		{"data in a VOLUME", testImageVolume},
		{"data written at the stop", testDataAtStop},
		{"an image that cannot run the jail", testUnfitImage},
		{"a restored volume", testRestoredVolume},
		{"files of the host", testHostFiles},
		{"permissions", testPermissions},
		{"changed limits", testChangedLimits},
		{"a small MTU", testMTU},
		{"logs", testLogs},
		{"a full disk", testFullDisk},
	} {
		t.Run(tt.name, func(t *testing.T) {
			node := host{t, node.Host}
			defer node.sh(`for f in *.yaml; do keel delete -f $f --wait || test $? = 30; rm $f; done`)

			tt.test(node)
		})
	}

	node.prints(machine.JailLeaks, "^$")
}

// importImage imports an image with BusyBox.
func (h host) importImage(name string, config v1.Config, files map[string]string) string {
	h.Helper()

	ref, file := h.saveImage(comparison{name: name, config: config, files: files})
	h.sh("keel image import " + ref + " " + file)

	return ref
}

// importDatabase imports two versions of an image with a VOLUME at /data.
func (h host) importDatabase(name, script string) (old, next string) {
	config := v1.Config{Volumes: map[string]struct{}{"/data": {}}, Cmd: viaShell(script)}

	return h.importImage(name+"1", config, map[string]string{"data/seed": "1"}),
		h.importImage(name+"2", config, map[string]string{"data/seed": "2"})
}

func (h host) pidOf(jail string) string {
	return h.sh("keel get jail/" + jail + " -o yaml | grep ^pid")
}

const always = "restartPolicy: Always"

func testImageVolume(node host) {
	old, next := node.importDatabase("db", "exec sleep 1d")

	// What came with the image is no data.
	node.sh(node.writeJail("db", next, always))
	node.sh(node.writeJail("db", old, always) + " --recreate")

	node.sh("keel exec db -- sh -c 'echo row >/data/table'")
	pid := node.pidOf("db")

	node.fails(node.writeJail("db", next, always)+" --recreate", "would delete its data in /data")
	node.fails(node.writeJail("db", next, always, "volumes: [{name: h, hostPath: /srv, mountPath: /data}]")+" --recreate", "/data")

	if now := node.pidOf("db"); now != pid {
		node.Errorf("the jail had %s, and has %s", pid, now)
	}

	// After a reboot, the root of a stopped jail is not mounted.
	node.sh("keel stop db; umount /var/db/keel/data/jails+db/fs")
	node.fails(node.writeJail("db", next, always)+" --recreate", "would delete its data in /data")

	node.sh(node.writeJail("db", next, always, "volumes: [{name: db, mountPath: /data, size: 1M}]") + " --recreate; keel start db")
	node.prints("keel exec db -- cat /data/table /data/seed", "^row\n1$")
	node.prints("cat /var/db/keel/data/volumes+db/fs/table", "^row$")
}

func testDataAtStop(node host) {
	old, next := node.importDatabase("cache", "trap 'echo saved >/data/dump; exit' TERM; echo up; sleep 1d & wait")

	node.sh(node.writeJail("cache", old, always))
	node.eventually("keel logs cache | grep up")

	node.fails(node.writeJail("cache", next, always)+" --recreate", "would delete its data in /data")
	node.eventually("keel exec cache -- cat /data/dump | grep saved")

	// A volume that exists already cannot get the data.
	const inUse = "volumes: [{name: in-use, mountPath: /data}]"

	node.sh(node.writeJail("other", old, always, inUse) + "; keel exec cache -- rm /data/dump")
	node.fails(node.writeJail("cache", next, always, inUse)+" --recreate", "would delete its data in /data")
	node.eventually("keel exec cache -- cat /data/dump | grep saved")

	node.sh(node.writeJail("cache", next, always, "tmpfs: [{mountPath: /data}]") + " --recreate")
	node.prints("keel exec cache -- ls /data", "^$")
}

func testUnfitImage(node host) {
	config := v1.Config{Cmd: []string{"sleep", "1d"}}
	good := node.importImage("good", config, map[string]string{"etc/passwd": accounts})

	node.sh(node.writeJail("app", good, always, "user: app"))
	pid := node.pidOf("app")

	noUser := node.importImage("nouser", config, nil)
	node.fails(node.writeJail("app", noUser, always, "user: app")+" --recreate", "stays as it is.*unable to find user app")

	noProgram := node.importImage("noprogram", v1.Config{Cmd: []string{"server"}}, nil)
	node.fails(node.writeJail("app", noProgram, always)+" --recreate", "stays as it is.*has no program server")

	// This image only arrives after the spec was admitted.
	node.fails(node.writeJail("app", "base/late", always, "user: app", "command: [sleep, 1d]")+" --recreate", "no image base/late")
	node.sh("keel image import base/late /images/busybox.tar.gz")
	node.eventually("keel get jail/app -o yaml | grep 'stays as it is'")

	if now := node.pidOf("app"); now != pid {
		node.Errorf("the jail had %s, and has %s", pid, now)
	}

	node.prints(node.writeJail("app", good, always, "user: app")+" --wait; keel exec app -- id -un", "\napp$")
}

func testRestoredVolume(node host) {
	const volume = "/var/db/keel/data/volumes+outer"

	node.sh(node.declare("app", "exec sleep 1d",
		"volumes: [{name: outer, mountPath: /data, size: 1M}, {name: inner, mountPath: /data/inner, size: 1M}]"))
	node.sh("keel exec app -- sh -c 'echo inner >/data/inner/file'")

	for _, restore := range []string{
		"keel stop app; rm -r " + volume + "/fs; cp -a backup " + volume + "/fs; keel start app",
		"keel stop app; rm -r " + volume + "; mkdir " + volume + "; cp -a backup " + volume + "/fs; " +
			"keel volume promote outer --yes; keel start app",
		"mv " + volume + "/fs /var/db/keel/old; cp -a backup " + volume + "/fs; pkill -x sleep",
	} {
		node.sh("keel exec app -- sh -c 'echo damaged >/data/file'; mkdir -p backup; echo restored >backup/file")
		node.sh(restore)
		node.eventually("keel exec app -- cat /data/file /data/inner/file | xargs | grep -x 'restored inner'")
	}
}

func testHostFiles(node host) {
	node.sh("echo one >/srv/setting")
	node.sh(node.declare("app", "exec sleep 1d", "files: [{path: /data/own, content: declared}]",
		"volumes: [{name: files, mountPath: /data, size: 1M}, {name: f, hostPath: /srv/setting, mountPath: /data/setting, readOnly: true}]"))
	node.prints("keel exec app -- cat /data/setting /data/own", "^one\ndeclared$")

	// Editors replace a file. That is no error, and a restart brings the new one.
	node.sh("echo two >/srv/new; mv /srv/new /srv/setting; keel apply -f app.yaml")
	node.prints("keel restart app >/dev/null 2>&1; keel exec app -- cat /data/setting", "^two$")
}

func testPermissions(node host) {
	node.sh("ln -s /etc/shadow /srv/link; mkfifo /srv/fifo")

	for field, want := range map[string]string{
		"securityContext: {capabilities: {add: [SYS_ADMIN]}}":                  "--allow-capability",
		`securityContext: {sysctls: [{name: net.core.somaxconn, value: "9"}]}`: "--allow-sysctl",
		"devices: [{hostPath: /dev/mem}]":                                      "--allow-device",
		"volumes: [{name: f, hostPath: /srv/link, mountPath: /f}]":             "contains a symlink",
		"volumes: [{name: f, hostPath: /srv/fifo, mountPath: /f}]":             "must be a directory or a regular file",
	} {
		node.fails(node.declare("app", "true", field), want)
	}

	example := node.read("docs/examples/jails/tunnel.yaml")
	if !strings.Contains(node.read(permissionsGuide), example) {
		node.Error("the guide does not show the example")
	}

	node.write("/root/tunnel.yaml", example)
	node.sh("keel apply -f tunnel.yaml")
	node.eventually("keel exec tunnel -- ls /sys/class/net/tap0")
}

func testChangedLimits(node host) {
	const read = "keel exec app -- sh -c 'cd /sys/fs/cgroup; cat memory.max cpu.max memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us' " +
		"2>/dev/null || true"

	for _, tt := range []struct {
		resources string
		want      string
	}{
		{"{cpu: 1, memory: 64M}", "^67108864\n100000"},
		{"{cpu: 0.5, memory: 32M}", "^33554432\n50000"},
		{"{cpu: 2, memory: 128M}", "^134217728\n200000"},
	} {
		node.sh(node.declare("app", "exec sleep 1d", "resources: "+tt.resources))
		node.prints(read, tt.want)
	}
}

func testMTU(node host) {
	node.sh(`ip link add uplink mtu 1460 type veth peer name other; ip link set other up; ip link set uplink up
		ip address add 192.0.2.1/24 dev uplink; ip route add default via 192.0.2.254`)
	defer node.sh("ip link del uplink")

	node.sh(node.declare("app", "exec sleep 1d"))
	node.prints("keel exec app -- cat /sys/class/net/eth0/mtu", "^1460$")
}

func testLogs(node host) {
	node.sh(node.declare("app", "echo before; until test -e /go; do sleep 0.1; done; echo after; exec sleep 1d"))
	node.eventually("keel logs app | grep before")

	now := node.sh("date -u +%FT%T.%NZ; keel exec app -- touch /go")
	node.eventually("keel logs app | grep after")
	node.prints("keel logs app --since "+now, "^after$")
	node.prints("keel logs app --since 1h --timestamps", `^\S+Z before\n\S+Z after$`)
	node.fails("keel logs app --since yesterday", "since must be a duration")

	// The flood takes place while the agent is down.
	node.sh(node.declare("flood", "until test -e /go; do sleep 0.1; done; seq 2000000; touch /done; exec sleep 1d"))
	node.sh("systemctl stop keel-jail-agent; touch /var/db/keel/data/jails+flood/fs/go")
	node.eventually("test -e /var/db/keel/data/jails+flood/fs/done")
	node.sh("test $(du -sm /var/db/keel/run/keel-flood | cut -f 1) -le 17; systemctl start keel-jail-agent")

	node.eventually("keel logs flood --tail 1 | grep -x 2000000")
	node.sh("keel logs flood >got; test $(wc -l <got) -gt 200000; seq $(head -n 1 got) 2000000 | cmp - got")
}

func testFullDisk(node host) {
	const logs = "/var/db/keel/run/keel-app"

	node.sh("mkdir " + logs + "; mount -t tmpfs -o size=1m full " + logs)
	node.sh(node.declare("app", "set -e; i=0; while :; do i=$((i + 1)); printf '%-999s\\n' $i; echo $i >/count; sleep 0.02; done"))
	pid := node.pidOf("app")

	count := "$(cat /var/db/keel/data/jails+app/fs/count)"
	node.fails("cat /dev/zero >"+logs+"/ballast", "No space")

	whenFull := node.sh("until test -n \"${n=" + count + "}\"; do unset n; done; echo $n")
	node.eventually("test " + count + " -gt $((" + whenFull + " + 50))")
	node.sh("rm " + logs + "/ballast")

	node.eventually("test $(keel logs app --tail 1) -gt $((" + whenFull + " + 60))")
	node.sh("keel logs app | tr -d ' ' >got; seq $(wc -l <got) | cmp - got")

	if now := node.pidOf("app"); now != pid {
		node.Errorf("the jail had %s, and has %s", pid, now)
	}

	node.sh("keel stop app; umount " + logs)
}
