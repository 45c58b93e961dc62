//go:build freebsd_vm

package freebsd

import "testing"

const (
	apply     = "keel apply -f config.yaml"
	unchanged = `\Aunchanged +\S+\z`
)

// declare writes a NodeConfig. All have one name, so Keel is made to forget what the last has left behind.
func (h host) declare(spec string) {
	h.Helper()
	h.run("rm -rf /var/lib/keel/inventory")
	h.write("config.yaml", []byte("apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\n"+
		"metadata: {name: test}\nspec: {"+spec+"}\n"))
}

// converge applies a NodeConfig that must change something, and only once.
func (h host) converge(spec string) {
	h.Helper()
	h.declare(spec)

	h.prints(apply, "changed")
	h.prints(apply, unchanged)
	h.run("keel diff -f config.yaml")
}

// greeter is a service that reads its configuration once, and exits after it if that says so.
const greeter = `#!/bin/sh
# PROVIDE: greeter
. /etc/rc.subr
name=greeter
rcvar=greeter_enable
load_rc_config greeter
pidfile=/var/run/greeter.pid
command=/usr/sbin/daemon
command_args="-f ${greeter_restart:-} -P $pidfile /bin/sh /usr/local/etc/greeter.conf"
stop_precmd='test ! -e /tmp/slow || { rm /tmp/slow; pkill -F $pidfile; pwait $rc_pid; pkill -KILL -a -f "^keel apply"; exit; }'
run_rc_command "$1"
`

func TestNodeConfig_restartsAService(t *testing.T) {
	h := hosts(t, 1)[0]
	h.write("/usr/local/etc/rc.d/greeter", []byte(greeter))
	h.run("chmod +x /usr/local/etc/rc.d/greeter")
	h.afterwards("service greeter onestop || :; rm -f /usr/local/etc/rc.d/greeter; sysrc -ix greeter_enable greeter_restart")

	file := func(script string) string {
		return `services: [greeter], type: file, params: {path: /usr/local/etc/greeter.conf, content: "` + script + `"}`
	}
	serving := func(text string) string { return file("exec /root/workload serve " + text) }
	const get = "./workload get http://127.0.0.1"

	h.converge(serving("stopped"))
	h.fails("service greeter onestatus", "not running")

	h.converge(`type: service, params: {unit: greeter, enabled: "true", active: "true"}`)
	h.prints(get, "stopped")

	h.converge(serving("second"))
	h.prints(get, "second")

	// Keel is killed between stop and start.
	h.run("touch /tmp/slow")
	h.declare(serving("third"))
	h.fails(apply, "")
	h.run(apply)
	h.prints(get, "third")

	for _, restart := range []string{"", "-r"} {
		h.run("sysrc greeter_restart=" + restart)

		h.declare(file("sleep 2; exit 1"))
		h.fails(apply, "restart greeter: service failed")
		h.fails("keel diff -f config.yaml", "greeter")

		h.converge(serving("repaired" + restart))
		h.prints(get, "repaired"+restart)
	}

	h.declare(`services: [missing], type: file, params: {path: /tmp/other, content: text}`)
	h.fails(apply, "missing")
	h.run("keel node restarts drop test; rm /tmp/other")
}

// sleeper is a supervised service whose argument is a setting. Another setting can add to its stop.
const sleeper = `#!/bin/sh
. /etc/rc.subr
name=${0##*/}
rcvar=${name}_enable
load_rc_config $name
. /tmp/sleeper.conf
pidfile=/var/run/$name.pid
command=/usr/sbin/daemon
command_args="-f -r -P $pidfile -p /var/run/$name.child /bin/sleep $seconds"
run_rc_command "$1"
`

func TestNodeConfig_restartReplacesEveryProcess(t *testing.T) {
	h := hosts(t, 1)[0]
	h.afterwards(`rm -rf /usr/local/etc/rc.conf.d/db /usr/local/etc/rc.conf.d/app
		for name in db app; do service $name onestop || :; rm -f /usr/local/etc/rc.d/$name; done`)
	h.run("mkdir -p /usr/local/etc/rc.conf.d; echo seconds=1000 >/tmp/sleeper.conf")

	for _, name := range []string{"db", "app"} {
		h.write("/usr/local/etc/rc.d/"+name, []byte(sleeper))
		h.run("chmod +x /usr/local/etc/rc.d/" + name + "; service " + name + " onestart >/dev/null 2>&1")
	}

	sleeping := func(services, seconds string) string {
		return "services: [" + services + `], type: file, params: {path: /tmp/sleeper.conf, content: "seconds=` + seconds + `"}`
	}

	const program = "ps -o args= -p $(cat /var/run/app.child)"

	// The program of app exits when db stops, and daemon starts it again with its old argument.
	h.write("/usr/local/etc/rc.conf.d/db", []byte("stop_postcmd='pkill -F /var/run/app.child'\n"))
	h.converge(sleeping("db, app", "2000"))
	h.prints(program, "sleep 2000")

	// The script reports success, and leaves daemon running.
	h.write("/usr/local/etc/rc.conf.d/app", []byte("restart_cmd='pkill -F /var/run/app.child'\n"))
	h.declare(sleeping("app", "3000"))
	h.fails(apply, `a process from before the restart still runs \(PID `+h.run("cat /var/run/app.pid")+`\)`)

	h.run("service app onestop; service app onestart >/dev/null 2>&1")
	h.run(apply)
	h.prints(program, "sleep 3000")
}

func TestNodeConfig_reloadsAndRestartsPF(t *testing.T) {
	h := hosts(t, 1)[0]
	h.run("cp /etc/pf.conf pf.conf.saved")
	h.afterwards("cp pf.conf.saved /etc/pf.conf; service pf reload; keel node restarts drop test || :")

	rule := func(text string) string {
		return `type: block, params: {path: /etc/pf.conf, content: "` + text + `"}`
	}

	h.converge("reload: [pf], " + rule("block in from 198.18.0.7"))
	h.prints("pfctl -s rules", "198.18.0.7")

	h.declare("services: [pf], " + rule("no such rule"))
	h.fails(apply, "syntax error")
	h.prints("pfctl -s rules", "198.18.0.7")
}

func TestNodeConfig_reloadsSysctls(t *testing.T) {
	h := hosts(t, 1)[0]
	h.afterwards("rm -f /etc/sysctl.conf.local; sysctl net.inet.ip.ttl=64")

	h.converge(`reload: [sysctl], type: file, params: {path: /etc/sysctl.conf.local, content: "net.inet.ip.ttl=65\n"}`)
	h.prints("sysctl -n net.inet.ip.ttl", "65")
}

func TestNodeConfig_editsKeysAndChecksThem(t *testing.T) {
	h := hosts(t, 1)[0]
	h.afterwards("rm -r /usr/local/etc/app")

	h.converge(`reload: [sshd], resources: [
  {type: keys, params: {path: /usr/local/etc/app/a.toml, create: "true", set: a.b = 1}},
  {type: permissions, params: {path: "/usr/local/etc/app/*", mode: go=}},
  {type: restart},
  {type: assert, params: {command: cat /usr/local/etc/app/a.toml, format: toml, key: a.b, equals: "1"}}]`)
	h.prints("ls -l /usr/local/etc/app/a.toml", "^-rw------- ")
}

func TestNodeConfig_prunes(t *testing.T) {
	h := hosts(t, 1)[0]
	h.afterwards("rm -r /usr/local/etc/pruned")
	h.run("mkdir /usr/local/etc/pruned; cd /usr/local/etc/pruned; echo old >replaced; echo old >shared")

	h.converge(`prune: true, resources: [
  {type: file, params: {path: /usr/local/etc/pruned/created, content: new}},
  {type: file, params: {path: /usr/local/etc/pruned/replaced, content: new}},
  {type: line, params: {path: /usr/local/etc/pruned/shared, line: new}},
  {type: user, params: {name: pruned}}]`)

	h.run("keel node prune test")
	h.prints("cd /usr/local/etc/pruned; grep . *; id pruned 2>/dev/null || true", `\Areplaced:old\nshared:old\z`)
}

func TestNodeConfig_accounts(t *testing.T) {
	h := hosts(t, 1)[0]
	h.afterwards("pw userdel -n deploy || :; pw userdel -n worker || :; pw groupdel -n builders || :; rm -rf /home/deploy")

	h.converge(`type: group, params: {name: builders, system: "true"}`)
	h.converge(`type: user, params: {name: worker, system: "true", group: builders}`)
	h.prints("id worker", `uid=9\d\d\(worker\) gid=9\d\d\(builders\)`)

	h.declare(`type: group, params: {name: builders, ensure: absent}`)
	h.fails(apply, "primary group of user worker")

	key := h.run("rm -f key; ssh-keygen -q -t ed25519 -N '' -f key; cat key.pub")
	const user = `type: user, params: {name: deploy, `
	const login = "ssh -i key -o StrictHostKeyChecking=no -o BatchMode=yes deploy@127.0.0.1 id -Gn"

	h.converge(user + `groups: wheel, shell: /bin/sh, authorizedKeys: "` + key + `"}`)
	h.converge(user + `groups: operator, append: "true"}`)
	h.prints(login, "wheel operator")

	h.run("echo secret | pw usermod -n deploy -h 0")
	const hash = "awk -F: '$1 == \"deploy\" { print $2 }' /etc/master.passwd"
	before := h.run(hash)

	h.converge(user + `passwordLocked: "true", groups: ""}`)
	h.prints(hash, `\A\*`)
	h.prints(login, `(?m)^deploy\z`)

	h.converge(user + `passwordLocked: "false"}`)
	if after := h.run(hash); after != before {
		t.Error("the password has changed")
	}

	h.converge(user + "ensure: absent}")
	h.converge("type: user, params: {name: worker, ensure: absent}")
	h.converge("type: group, params: {name: builders, ensure: absent}")
	h.run("! id deploy; test -d /home/deploy")
}

func TestNodeConfig_kernel(t *testing.T) {
	h := hosts(t, 1)[0]
	h.run("echo '# by hand' >>/etc/sysctl.conf.local; sysctl kern.ipc.soacceptqueue=128; kldunload if_disc || :")
	h.afterwards("sed -i '' /soacceptqueue/d /etc/sysctl.conf.local; rm /etc/rc.conf.d/kld/keel-if_disc")

	h.converge(`type: sysctl, params: {key: kern.ipc.soacceptqueue, value: "512"}`)
	h.converge(`type: sysctl, params: {key: kern.ipc.soacceptqueue, value: "1024"}`)
	h.converge(`type: kmod, params: {module: if_disc}`)

	h.restart("shutdown -r now")
	h.prints("sysctl -n kern.ipc.soacceptqueue; kldstat -n if_disc", `(?s)\A1024\n.*if_disc`)
	h.run("grep 'by hand' /etc/sysctl.conf.local")

	before := h.run("cat /etc/sysctl.conf.local; ls /etc/rc.conf.d/kld /boot/loader.conf.d")
	refused := map[string]string{
		`type: sysctl, params: {key: kern.ipc.soacceptqueue, value: many}`: "invalid",
		`type: sysctl, params: {key: kern.missing, value: "1"}`:            "no such key",
		`type: sysctl, params: {key: kern.ipc, value: "1"}`:                "group of settings",
		`type: sysctl, params: {key: kern.ostype, value: Linux}`:           "read-only",
		`type: kmod, params: {module: missing}`:                            "No such file",
	}

	for spec, want := range refused {
		h.declare(spec)
		h.fails(apply, want)
	}

	if after := h.run("cat /etc/sysctl.conf.local; ls /etc/rc.conf.d/kld /boot/loader.conf.d"); after != before {
		t.Errorf("a refused change has left\n%s", after)
	}
}

// ZFS shows every mode as an ACL.
func TestNodeConfig_modesOnZFS(t *testing.T) {
	h := hosts(t, 1)[0]
	h.afterwards("rm -r /zroot/keel/modes modes.yaml")

	h.run(`mkdir /zroot/keel/modes
		for a in 0 4 6 7; do for b in 0 2 5; do for c in 0 1 4 6; do
			: >/zroot/keel/modes/$a$b$c
			chmod $a$b$c /zroot/keel/modes/$a$b$c
			echo ---
			echo "{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: m$a$b$c},"
			echo " spec: {type: file, params: {path: /zroot/keel/modes/$a$b$c, mode: '0$a$b$c', content: new}}}"
		done; done; done >modes.yaml`)
	h.run("keel apply -f modes.yaml")
	h.prints("cat /zroot/keel/modes/604 /zroot/keel/modes/654; stat -f %Lp /zroot/keel/modes/654", "newnew654")

	for _, entry := range []string{"user:www:r::allow", "everyone@:d::deny"} {
		h.run("setfacl -b /zroot/keel/modes/600; setfacl -a 0 " + entry + " /zroot/keel/modes/600")
		h.declare("type: file, params: {path: /zroot/keel/modes/600, content: other}")
		h.fails(apply, "has an ACL")
	}
}

// repository offers the packages tool and library in version $1. tool needs library.
const repository = `publish() {
	rm -rf /tmp/repository /tmp/stage
	mkdir -p /tmp/repository /tmp/stage/usr/local/share /usr/local/etc/pkg/repos
	echo 'test: {url: "file:///tmp/repository"}' >/usr/local/etc/pkg/repos/test.conf
	for name in library tool; do
		echo "$1" >/tmp/stage/usr/local/share/$name
		needs=; [ $name = library ] || needs="library: {origin: test/library, version: \"$1\"}"
		echo "name: $name, version: \"$1\", origin: test/$name, comment: x, desc: x, maintainer: x, www: x,
			prefix: /usr/local, deps: {$needs}, files: {\"/usr/local/share/$name\": \"\"}" >/tmp/manifest
		pkg create -M /tmp/manifest -r /tmp/stage -o /tmp/repository
	done
	pkg repo /tmp/repository
}
`

func TestNodeConfig_packages(t *testing.T) {
	h := hosts(t, 1)[0]
	h.run(repository + "publish 1.0")
	h.afterwards("pkg unlock -y tool || :; pkg delete -y tool library || :; rm -r /usr/local/etc/pkg/repos/test.conf /var/cache/keel")

	const tool = "type: package, params: {name: tool, "

	h.converge(tool + `hold: "true"}`)
	h.prints("cat /usr/local/share/tool /usr/local/share/library; pkg lock -lq", `\A1.0\n1.0\ntool-1.0\z`)

	h.declare("type: package, params: {name: library, ensure: absent}")
	h.fails(apply, "tool")
	h.converge("type: package, params: {name: library}")
	h.prints("pkg query %a library", `\A0\z`)

	h.run(repository + "publish 2.0_1,1")
	h.declare(tool + `version: "2.*"}`)
	h.fails(apply, "is held at 1.0")
	h.converge(tool + `version: "2.0_1,1", hold: "false"}`)
	h.prints("cat /usr/local/share/tool", "2.0_1,1")

	h.run(repository + "publish 3.0,1; rm -r /var/cache/keel")
	h.converge(tool + "ensure: latest}")
	h.prints("cat /usr/local/share/tool", "3.0,1")

	h.declare("type: package, params: {name: library, ensure: absent}")
	h.fails(apply, "needed by others: tool")

	h.declare("type: package, params: {name: missing}")
	h.fails(apply, "has no package missing")

	h.converge("type: package, params: {names: tool library, ensure: absent}")
	h.run("test ! -e /usr/local/share/tool")
}

func TestUpgrade_isRefused(t *testing.T) {
	h := hosts(t, 1)[0]

	for _, flags := range []string{"", "--all-updates", "--dry-run"} {
		h.fails("keel upgrade "+flags, "only apt can install pending updates")
	}
}
