//go:build freebsd_vm

package freebsd

import (
	"strings"
	"testing"
)

func TestGuide(t *testing.T) {
	h := hosts(t, 1)[0]
	answers := "nc -w 5 " + h.address() + " 80 </dev/null | grep hello"

	h.prints("keel apply -f /usr/local/share/examples/keel/jail-host.yaml", `\Aunchanged +\S*jail-host\nunchanged +\S*jail-limits\z`)

	h.afterwards("keel delete jail web --wait")
	h.run(guide(t, "Run a jail"))
	h.eventually(answers)
	h.prints("keel apply -f web.yaml", `\Aunchanged +jail/web\z`)

	h.restart("shutdown -r now")
	h.eventually(answers)

	// Like a power cut, this stops nothing and writes no buffer to the disk.
	h.restart("reboot -nq")
	h.eventually(answers)

	h.eventually("keel diff -f web.yaml")
	h.run("keel diff -f /usr/local/share/examples/keel/jail-host.yaml")
}

// A jail can report another release than its host.
func TestPreflight_readsThePatchLevel(t *testing.T) {
	h := hosts(t, 1)[0]

	for release, want := range map[string]string{"15.1-RELEASE": "missing", "15.1-RELEASE-p4": "ok", "15.1-STABLE": "unknown"} {
		h.prints("jail -c path=/ osrelease="+release+" command=keel jail-agent preflight || :", `(?m)^`+want+` +security patches`)
	}
}

// TestDriver runs the contract of jail drivers, and the driver's own tests.
func TestDriver(t *testing.T) {
	h := hosts(t, 1)[0]

	h.run("service keel_jail_agent stop")
	h.afterwards("service keel_jail_agent start; until keel get jails; do sleep 1; done")

	for name := range strings.FieldsSeq(h.run("./host.test -test.list TestHost_")) {
		t.Run(strings.TrimPrefix(name, "TestHost_"), func(t *testing.T) {
			t.Log(hosts(t, 1)[0].run("CI=true KEEL_IMAGE=zroot/keel/base/system ./host.test -test.v -test.run '^" + name + "$'"))
		})
	}
}

func TestJail_outlivesTheAgent(t *testing.T) {
	h := hosts(t, 1)[0]
	h.afterwards("keel volume rm data --yes")
	h.jail("full", `image: base/system, command: [/bin/sleep, "10000"], user: www, workingDir: /tmp,
		env: [{name: TOKEN, value: secret, sensitive: true}], files: [{path: /etc/greeting, content: hello}],
		volumes: [{name: data, mountPath: /etc/rc.d, size: 64M, readOnly: true}],
		readinessProbe: {exec: {command: ["true"]}, timeoutSeconds: 30}`)
	h.run("keel apply -f full.yaml --wait")

	h.prints(`keel exec full -- sh -c 'echo $(id -un) $PWD $TOKEN $(cat /etc/greeting)'`, `\Awww /tmp secret hello\z`)
	h.fails("jexec keel-full sh -c 'echo >/etc/greeting'", "Read-only")
	h.fails("jexec keel-full sh -c 'test -s /etc/rc.d/sshd && touch /etc/rc.d/new'", "Read-only")

	const command = "pgrep -j keel-full -x sleep"
	pid := h.run(command)

	h.run("pkill -KILL -P $(cat /var/run/keel_jail_agent.pid)")
	h.eventually("keel get jails full")
	h.prints(command, `\A`+pid+`\z`)

	h.prints("service keel_jail_agent stop", `\AStopping keel_jail_agent.\z`)
	h.prints(command, `\A`+pid+`\z`)

	h.run("service keel_jail_agent start")
	h.eventually("keel diff -f full.yaml")
	h.prints(command, `\A`+pid+`\z`)

	h.run("zfs snapshot zroot/keel/jails/full@backup") // which must not prevent the deletion
}

func TestJail_sharedMemoryKillsNothing(t *testing.T) {
	h := hosts(t, 1)[0]
	const spec = "image: base/system, command: [/bin/workload, share], readinessProbe: {tcpSocket: {port: 80}}, "

	h.jail("db", spec+"resources: {memory: 256M}")
	h.run("keel apply -f db.yaml --wait")
	pids := h.run("pgrep -j keel-db | sort")

	// The kernel has counted more than the limit, and has had time to act on that.
	h.eventually("test $(rctl -u jail:keel-db | sed -n s/^memoryuse=//p) -gt 268435456")
	h.run("timeout 20 pwait -o $(pgrep -j keel-db) || test $? = 124")

	h.prints("pgrep -j keel-db | sort", `\A`+pids+`\z`)
	h.prints("keel get jails db -o wide", `db +Running +true +0 .*256M \(soft\)`)

	h.jail("db", spec+"resources: {memory: 256M, hardMemoryLimit: true}")
	h.fails("keel diff -f db.yaml", "killsAtMemoryLimit")
	h.run("keel apply -f db.yaml || :")
	h.eventually("keel get jails db -o json | grep -v '\"restarts\": *0' | grep restarts")
}

func TestJail_limitsAreOptional(t *testing.T) {
	h := hosts(t, 1)[0]
	const spec = `image: base/system, command: [/bin/sleep, "10000"]`

	h.jail("free", spec+", resources: {cpu: 1, memory: 64M}")
	h.run("keel apply -f free.yaml --wait")
	h.prints("rctl jail:keel-free", "memoryuse:deny")

	h.jail("free", spec)
	h.run("keel apply -f free.yaml --wait; keel diff -f free.yaml")
	h.prints("rctl jail:keel-free", `\Ajail:keel-free:maxproc:deny=4096\z`)
}

func TestJail_cpuLimitFailsNoProbe(t *testing.T) {
	h := hosts(t, 1)[0]

	h.jail("busy", `image: base/system, command: [/bin/workload, busy], resources: {cpu: 0.2},
		livenessProbe: {httpGet: {port: 80, path: /burn}, initialDelaySeconds: 20, periodSeconds: 1, failureThreshold: 1}`)
	h.run("keel apply -f busy.yaml --wait")

	// The kernel's count may include an earlier jail of this name.
	const cpuSeconds = "rctl -u jail:keel-busy | sed -n s/^cputime=//p"
	const server = "pgrep -j keel-busy -f 'workload busy'"

	pid := h.run(server)
	before := h.run(cpuSeconds)
	h.eventually("test $(" + cpuSeconds + ") -ge $((" + before + " + 10))")

	h.prints(server, `\A`+pid+`\z`)
	h.prints("keel get jails busy", `busy +Running +true +0 `)
}

func TestJail_mountsDescriptorsAndProcesses(t *testing.T) {
	h := hosts(t, 1)[0]
	const spec = `image: base/system, command: [/bin/sleep, "10000"]`
	const both = `keel exec java -- sh -c 'exec 7</etc/passwd; grep -q root /dev/fd/7; cat /proc/curproc/status'`

	h.jail("java", spec)
	h.run("keel apply -f java.yaml --wait")
	h.fails(both, "No such file")

	h.run("mount -t fdescfs null /zroot/keel/jails/java/dev/fd")
	h.run("keel restart java --wait")

	h.jail("java", spec+`, parameters: {mount.fdescfs: "true", mount.procfs: "true"}`)
	h.run("keel apply -f java.yaml --wait; keel restart java --wait")
	h.prints(both, `\Acat \d+ `)

	h.run("keel delete jail java --wait")
	h.eventually("! mount | grep jails/java/")
}

func TestJail_needsPermissionForAParameter(t *testing.T) {
	h := hosts(t, 1)[0]

	const (
		restart = "service keel_jail_agent restart; until keel get jails; do sleep 1; done"
		spec    = `image: base/system, command: [/bin/sleep, "10000"], parameters: `
	)

	h.afterwards("sysrc -ix keel_jail_agent_restrict keel_jail_agent_allow_parameter; " + restart)
	h.run("sysrc keel_jail_agent_restrict=all; " + restart)

	for _, parameter := range []string{`{allow.mlock: "true"}`, `{devfs_ruleset: "5"}`} {
		h.jail("locker", spec+parameter)
		h.fails("keel apply -f locker.yaml", "allow-parameter")
	}

	h.run("sysrc keel_jail_agent_allow_parameter=allow.mlock=true,devfs_ruleset=5; " + restart)
	h.jail("locker", spec+`{allow.mlock: "true", devfs_ruleset: "5"}`)
	h.prints("keel apply -f locker.yaml --wait; jls -j keel-locker allow.mlock devfs_ruleset", `(?m)^true 5\z`)
}

func TestJail_networkIsRepaired(t *testing.T) {
	h := hosts(t, 1)[0]
	get := "./workload get http://" + h.address() + ":8080"

	h.jail("web", "image: base/system, command: [/bin/workload, serve, v1], ports: [{containerPort: 80, hostPort: 8080}]")
	h.run("keel apply -f web.yaml --wait")
	h.eventually(get)

	h.run("keel exec web -- sh -c 'route delete default; ifconfig $(ifconfig -l ether) inet -alias'")
	h.eventually(get)
	h.prints("keel get jails web", `web +Running +true +0 `)
}

func TestJail_hostNameAffectsNoOther(t *testing.T) {
	h := hosts(t, 1)[0]
	const spec = `image: base/system, command: [/bin/sleep, "10000"]`

	h.jail("hostile", spec)
	h.run(`keel apply -f hostile.yaml --wait; jexec keel-hostile hostname "$(printf 'a\tb')"`)

	h.jail("other", spec)
	h.run("timeout 120 keel apply -f other.yaml --wait")
}

func TestJail_badDocumentsFailAtOnce(t *testing.T) {
	h := hosts(t, 1)[0]
	const sleeper = `image: base/system, command: [/bin/sleep, "10000"], `

	h.run("daemon -f -p listener.pid nc -kl " + h.address() + " 8081")
	h.afterwards("pkill -F listener.pid")
	h.eventually("sockstat -l -p 8081 | grep nc")

	tests := map[string]string{
		"image: base/none, command: [/bin/sh]":                   "there is no image base/none",
		"image: base/system, command: [/usr/bin/false]":          "status 1",
		sleeper + `parameters: {allow.raw_sockets: "false"}`:     "has no effect",
		sleeper + "ports: [{containerPort: 80, hostPort: 8081}]": "8081/tcp is not available",
	}

	for spec, want := range tests {
		h.jail("bad", spec)
		h.fails("timeout 120 keel apply -f bad.yaml --wait", want)
		h.run("! keel get jails bad || keel delete jail bad --wait")
	}
}

func TestRecipe_keepsTheOperatorsRules(t *testing.T) {
	h := hosts(t, 1)[0]
	const recipe = "keel apply -f /usr/local/share/examples/keel/jail-host.yaml"

	h.run("cp /etc/pf.conf pf.conf.saved")
	h.afterwards("cp pf.conf.saved /etc/pf.conf; service pf restart")

	// The SSH connection that starts pf is older than the rules. pf has missed its handshake, and so its
	// window scale: without sloppy, it would drop packets as out of the window.
	h.write("/etc/pf.conf", []byte(`scrub in all
block log all label "the default" # by default
pass on lo0
pass out flags any keep state (sloppy)
pass in proto tcp to port 22 flags any keep state (sloppy)
block in from 198.18.0.2
`))

	h.run("service pf stop")
	h.fails(recipe, "could lock you out")
	h.fails("pfctl -s Running", "Disabled")

	// The client that the operator blocks, and another one.
	h.afterwards("ifconfig epair9998a destroy; jail -R neighbour")
	h.run(`ifconfig epair9998 create
		ifconfig epair9998a inet 198.18.0.1/24 up
		jail -c name=neighbour path=/ persist vnet vnet.interface=epair9998b
		ifconfig -j neighbour epair9998b inet 198.18.0.2/24 up
		ifconfig -j neighbour epair9998b inet 198.18.0.3/32 alias`)

	h.run("service pf start; cp /etc/pf.conf pf.conf.used; echo 'block in on em9' >>/etc/pf.conf")
	h.fails(recipe, "default block below other rules")
	h.run("cp pf.conf.used /etc/pf.conf")

	h.afterwards("sysrc -ix pf_rules")
	h.run("sysrc pf_rules=/root/pf.conf.used")
	h.fails(recipe, "pf_rules is not /etc/pf.conf")
	h.run("sysrc -x pf_rules")

	h.run(recipe + "\n" + preflight)
	h.run("grep '^ok  *firewall' checks")
	h.prints(recipe, `\Aunchanged`)

	h.jail("web", `image: base/system, command: [/bin/sh, -c, "while :; do echo hello | nc -N -l 80; done"],
		ports: [{containerPort: 80, hostPort: 8080}]`)
	h.run("keel apply -f web.yaml --wait")

	const ask = " -w 3 198.18.0.1 8080 </dev/null | grep hello"
	h.eventually("jexec neighbour nc -s 198.18.0.3" + ask)
	h.eventually("nc" + ask)
	h.fails("jexec neighbour nc -s 198.18.0.2"+ask, `\A\z`)

	h.run("(cat /etc/pf.conf; echo 'pass in from 198.18.0.3 tag LAN') | pfctl -f -")
	h.eventually("keel get jails web | grep 'add ! tagged keel-ingress'")

	h.run("(cat /etc/pf.conf; echo 'pass in from 198.18.0.3 tag LAN ! tagged keel-ingress') | pfctl -f -")
	h.eventually("jexec neighbour nc -s 198.18.0.3" + ask)
}
