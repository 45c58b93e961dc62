package hosts

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/debtest"
)

// patchingPackages defines these shell functions:
//
//	unit NAME LINES           installs and starts an enabled service that belongs to no package
//	engine VERSION [SCRIPT]   offers a server without a unit, whose program runs the script and then sleeps
//	library VERSION [SOURCE]  offers libdemo, a copy of the file SOURCE, by default of a working library
//	client NAME [LINES]       starts a service that has loaded libdemo, and fails if that is broken
const patchingPackages = `
unit() {
	printf '[Service]\n%b\n[Install]\nWantedBy=multi-user.target\n' "$2" >/etc/systemd/system/$1.service
	systemctl daemon-reload; systemctl -q enable --now $1
}
engine() {
	ship /usr/bin/engine "#!/bin/sh -e
${2:-}
exec sleep infinity"
	chmod 755 $next/usr/bin/engine
	script postinst "${postinst:-[ ! -e /etc/systemd/system/db.service ] || systemctl restart db || true}"
	offer engine $1
}
library() { mkdir -p $next/usr/lib; cp -L ${2:-/usr/lib/*-linux-gnu/libz.so.1} $next/usr/lib/libdemo.so; offer libdemo $1; }
client() {
	unit $1 "Environment=LD_PRELOAD=/usr/lib/libdemo.so\nExecStart=sh -ec 'grep -q libdemo /proc/self/maps; exec sleep infinity'\n${2:-}"
}
`

// bootForPatching boots a host on which Keel watches the services for six seconds.
func bootForPatching(t *testing.T, script string) *host {
	t.Parallel()

	h := bootRoot(t, "server-root")
	h.write("/etc/keel/keel.yaml", "apply: {stability-window: 1s}")
	h.patching("echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/fast\n" + script)

	return h
}

func (h *host) patching(script string) string {
	h.t.Helper()
	return h.must(debtest.Functions + webPackage + patchingPackages + script)
}

// expectVersions checks the installed versions, given as in "web=1.4 libweb=1.4".
func (h *host) expectVersions(want string) {
	h.t.Helper()

	var got []string

	for spec := range strings.FieldsSeq(want) {
		name, _, _ := strings.Cut(spec, "=")
		version, _ := h.sh("dpkg-query -W -f '${db:Status-Abbrev}${Version}' " + name + " 2>/dev/null | sed -n 's/^.i //p'")
		got = append(got, name+"="+version)
	}

	if strings.Join(got, " ") != want {
		h.t.Fatalf("installed are %s, want %s", got, want)
	}
}

func (h *host) invocation(unit string) string {
	return h.must("systemctl show --value -p InvocationID " + unit)
}

func TestPatching_noticesDamage(t *testing.T) {
	h := bootForPatching(t, "engine 1.1; install_now engine; unit db ExecStart=engine")

	for _, tt := range []struct {
		name   string
		update string
		params string
		rest   string
		want   string
	}{
		{"the unit belongs to another package", "engine 1.2 'echo bad page >&2; exit 1'", "upgrade: a", "", "db.service: unit failed (exit status 1): bad page"},
		{"the service stays stopped", "postinst='systemctl stop db' engine 1.2", "upgrade: a", "", "stays stopped"},
		{"a listed service dies later", "engine 1.2 'sleep 3; exit 1'", "upgrade: a", ", services: [db]", "unit failed"},
		{"a declared version", "engine 1.2 'sleep 2; exit 1'; refresh", "name: engine, version: '1.2'", "", "unit failed"},
		{"with a rollout", "engine 1.2 'sleep 2; exit 1'", "upgrade: a", ", rollout: {minReadySeconds: 0}", "unit failed"},
		{
			"the service keeps restarting", `unit db 'ExecStart=engine\nRestart=always\n[Unit]\nStartLimitIntervalSec=0'; engine 1.2 'sleep 2; exit 1'`,
			"upgrade: a", "", "unit failed",
		},
	} {
		t.Log(tt.name)

		h.patching("apt-get clean; " + tt.update)
		h.expect("apply"+h.packages(tt.params, tt.rest), 16, "rolled back: db", tt.want)
		h.expectVersions("engine=1.1")
		h.must("systemctl is-active db; ! grep exit /usr/bin/engine")
		h.expect("status", 14, "rolled back")
	}
}

func TestPatching_blamesNothingElseOnTheUpdate(t *testing.T) {
	h := bootForPatching(t, `engine 1.1; install_now engine; unit db ExecStart=engine; engine 1.2
		unit failing ExecStart=false || true
		unit flapping 'ExecStart=sh -c "sleep 1.5; false"\nRestart=always\n[Unit]\nStartLimitIntervalSec=0'
		unit rude 'ExecStart=sh -c "trap \\"exit 143\\" TERM; sleep infinity & wait"'
		unit polite 'ExecStart=sleep infinity'
		await='until grep -q 1.2 /usr/share/engine/version; do sleep 0.2; done'
		unit job "ExecStart=sh -c '$await'"
		unit dependent "ExecStart=sh -c 'test ! -e /run/once || exec sleep infinity; $await; sleep 2; touch /run/once; false'\nRestart=on-failure"
		systemd-run -q -u failing-job sh -c "$await; false"
		systemd-run -q -u admin sh -c "until ls /var/lib/keel/packages/upgrades/*.json; do sleep 0.2; done; systemctl stop rude polite"`)

	h.await("test $(systemctl show --value -p NRestarts flapping) -gt 0")
	h.expect("apply"+h.packages("upgrade: a", ""), 0, "engine 1.1 -> 1.2")
	h.must("systemctl is-failed rude failing-job; test -e /run/once; ! systemctl is-active polite job")
	h.expect("status", 0)
}

func TestPatching_restartsWhatUsesReplacedFiles(t *testing.T) {
	h := bootForPatching(t, `library 1.1
		mkdir -p $next/usr/bin; cp /usr/bin/sleep $next/usr/bin/store; offer store 1.1; install_now libdemo store
		for name in site by-parameter by-needrestart k3s base; do client $name; done
		client guest '[Unit]\nRequires=base.service'
		unit of-excluded 'Type=exec\nEnvironment=LD_PRELOAD=/usr/lib/libdemo.so\nExecStart=store infinity'
		mkdir /etc/needrestart; echo '$nrconf{override_rc}{qr(^by-needrestart)} = 0;' >/etc/needrestart/needrestart.conf
		echo broken >/srv/broken; library 1.2 /srv/broken`)

	const spared = "base by-needrestart by-parameter guest k3s of-excluded"

	apply := "apply" + h.packages("upgrade: a, noRestart: 'by-p* guest', exclude: store", "")
	before := h.invocation(spared)

	h.expect(apply, 16, "rolled back: site.service")
	h.expectVersions("libdemo=1.1")
	h.must("systemctl is-active site")

	// The caller's own unit uses the library too.
	h.patching("apt-get clean; library 1.3")
	h.must(`printf '[Service]\nEnvironment=LD_PRELOAD=/usr/lib/libdemo.so\nExecStart=sh -c "keel ` + apply +
		` >>/run/out 2>&1; echo $? >/run/code; sleep infinity"\n' >/etc/systemd/system/runner.service; systemctl start runner`)
	h.await("test -s /run/code")

	if out := h.read("/run/out"); h.read("/run/code") != "0\n" || !strings.Contains(out, "restarted site.service\n") {
		t.Fatalf("the upgrade printed:\n%s", out)
	}

	const isCurrent = "! grep deleted /proc/$(systemctl show --value -p MainPID site)/maps && systemctl is-active site"

	h.must(isCurrent)
	h.expect("status", 0, "replaced files until they restart: base.service, by-needrestart.service", "runner.service\n")

	h.expect("undo", 0)
	h.must(isCurrent)

	if h.invocation(spared) != before {
		t.Errorf("one of %s was restarted", spared)
	}

	// Without the restart, the damage shows only later. The undo repairs that too.
	h.patching("apt-get clean; library 1.4 /srv/broken")
	h.expect("apply --no-restart"+h.packages("upgrade: b", ""), 0)
	h.must("systemctl restart site")
	h.await("systemctl is-failed site")
	h.expect("undo", 0)
	h.must(isCurrent)
}

func TestPatching_sparesAServiceThatWouldNotStartAgain(t *testing.T) {
	h := bootForPatching(t, `apt-get -qq -y install --no-install-recommends nginx; library 1.1; install_now libdemo
		mkdir /etc/systemd/system/nginx.service.d
		printf '[Service]\nEnvironment=LD_PRELOAD=/usr/lib/libdemo.so\n' >/etc/systemd/system/nginx.service.d/demo.conf
		systemctl daemon-reload; systemctl restart nginx
		echo typo >/etc/nginx/conf.d/typo.conf; library 1.2`)

	h.expect("apply"+h.packages("upgrade: a", ""), 0, "until they restart: nginx.service")
	h.must("curl -fs localhost")
}

func TestPatching_respectsTheOtherNodeConfigs(t *testing.T) {
	h := bootForPatching(t, "for name in page pinned patterned; do offer $name 1.1; done; install_now page pinned patterned")

	h.declare("site", "{"+file("/etc/site", "x")+", rollout: {minReadySeconds: 0, healthChecks: ['! grep 1.2 /usr/share/page/version', 'false']}}")
	h.declare("versions", "{type: package, params: {names: 'pinned=1.1 patterned=1.*'}}")
	h.patching("for name in page pinned patterned; do offer $name 1.2; done")

	// The checks apply within a folder, and also if their NodeConfig was applied separately.
	for _, line := range []string{"apply -f " + documents, "apply" + h.packages("upgrade: a", "")} {
		h.expect(line, 16, "rolled back: healthChecks[0] of site")
		h.expectVersions("page=1.1")
	}

	h.patching("offer page 1.3")
	h.expect("apply"+h.packages("upgrade: a", ""), 0, "pinned (pinned by another resource)")
	h.expectVersions("page=1.3 pinned=1.1 patterned=1.2")
}

func TestPatching_killedDuringTheWatch(t *testing.T) {
	h := bootForPatching(t, "engine 1.1; install_now engine; unit db ExecStart=engine; engine 1.2 'until [ -e /run/die ]; do sleep 0.1; done; exit 1'")
	apply := "apply" + h.packages("upgrade: a", "")

	h.must("systemd-run -q --collect -u apply keel " + apply + " --stability-window 1m")
	h.await("ls /var/lib/keel/packages/upgrades/*.json")
	h.must("systemctl kill -s KILL apply; touch /run/die")

	h.expect(apply, 16, "rolled back: db.service")
	h.expectVersions("engine=1.1")
	h.must("systemctl is-active db")
}

func TestPatching_securityUpdatesOfANewSeries(t *testing.T) {
	h := bootForPatching(t, `engine 1.1; web 1.4; for name in sync browser needy; do offer $name 3.2.7; done
		install_now engine web sync browser needy; unit db ExecStart=engine
		web 1.5; touch /broken-1.5; offer sync 9.0.0; offer browser 4.0.0
		suite=test-security; offer sync 3.5.0; offer needy 3.5.0 'Depends: missing'; refresh`)

	apply := "apply" + h.packages("upgrade: a", "")

	h.expect("diff"+h.packages("upgrade: a", ""), 14, "3.5.0", "is not rolled back")

	// The second step waits for the first.
	h.expect(apply, 16, "rolled back: web.service")
	h.must("! grep 'sync.* 3.5.0' /var/log/dpkg.log; rm /broken-1.5")

	h.expect(apply, 0, "sync 3.2.7 -> 3.5.0", "browser (4.0.0 is a new series)")
	h.expectVersions("web=1.5 sync=3.5.0 browser=3.2.7")

	h.expect("status", 14, "Security updates are not installed", "needy 3.2.7 -> 3.5.0", "apt-mark hold needy")
	h.must("apt-mark hold needy")
	h.expect("status", 0)

	number := h.newestChange()
	h.expect("undo --force", 16, "--downgrade-series")
	h.expectVersions("web=1.4 sync=3.5.0")
	h.expect("undo --downgrade-series "+number, 0)
	h.expectVersions("web=1.4 sync=3.2.7")

	// If the second step fails, Keel stops, and does not take silence for success later.
	h.patching("suite=test-security engine 2.0 'exit 1'")
	apply = "apply" + h.packages("upgrade: b, newSeries: 'brow*'", "")

	_, advice, _ := strings.Cut(h.expect(apply, 16, "db.service: unit failed", "back up the data and run keel undo"), "and run keel ")
	advice, _, _ = strings.Cut(advice, "\n")

	h.expectVersions("engine=2.0 browser=4.0.0 web=1.5")
	h.expect(apply, 16, advice)

	h.expect(advice, 0)
	h.expectVersions("engine=1.1 browser=3.2.7 web=1.4")
	h.must("systemctl is-active db")

	// Not even a watchdog downgrades across a series.
	h.expect("apply"+h.packages("upgrade: c", ", rollout: {minReadySeconds: 0}"), 16, "rollback incomplete", "--downgrade-series")
	h.expectVersions("engine=2.0 web=1.4")
}

// kernelPackages defines the shell function "kernel NUMBER", which offers a kernel of 1 MiB, and its metapackage.
const kernelPackages = `
kernel() {
	mkdir -p $next/boot; head -c 1M /dev/zero >$next/boot/vmlinuz-6.$1.0-1-test; offer linux-image-6.$1.0-1-test 6.$1.0-1
	offer linux-image-test 6.$1.0-1 "Depends: linux-image-6.$1.0-1-test"
}
`

func TestPatching_aSmallBootNeverFills(t *testing.T) {
	h := bootForPatching(t, kernelPackages+`mount -t tmpfs -o size=4500k tmpfs /boot
		kernel 8; offer orphan 1; install_now linux-image-test orphan; apt-mark auto orphan
		mkdir /boot/grub; echo saved_entry=gnulinux-6.8.0-1-test-advanced >/boot/grub/grubenv`)

	for _, number := range []string{"9", "10", "11", "12"} {
		h.patching(kernelPackages + "kernel " + number)

		if number == "12" {
			h.expect("apply --dry-run"+h.packages("upgrade: m12", ""), 0, "linux-image-6.9.0-1-test", "an unused kernel")
			h.expect("apply"+h.packages("upgrade: m12, names: orphan", ""), 0)
			h.must("test -e /boot/vmlinuz-6.9.0-1-test")
		}

		h.expect("apply"+h.packages("upgrade: m"+number, ""), 0)
	}

	h.expectVersions("linux-image-test=6.12.0-1 linux-image-6.8.0-1-test=6.8.0-1 linux-image-6.9.0-1-test= linux-image-6.11.0-1-test=6.11.0-1 orphan=1")
}

func TestPatching_onlyAnOverlapEndsTheWayBack(t *testing.T) {
	h := bootForPatching(t, "for name in one two spare; do offer $name 1.1; done; install_now one two spare; offer one 1.2; offer two 1.2")

	h.expect("apply"+h.packages("upgrade: a, exclude: two", ""), 0)
	h.expect("apply -f "+h.declare("second", "{type: package, params: {upgrade: a, names: two}}"), 0)
	h.expect("apply -f "+h.declare("removal", "{type: package, params: {name: spare, ensure: absent}}"), 0)

	h.patching("offer two 1.3; refresh")
	h.expect("apply --dry-run"+h.packages("upgrade: b", ""), 0, "the earlier change of two can then no longer be undone")
	h.expect("apply"+h.packages("upgrade: b", ""), 0)

	h.expect("undo 2", 16, "no longer has the earlier versions")
	h.expect("undo 1", 0)
	h.expectVersions("one=1.1 two=1.3")
}

func TestPatching_aDryRunAsksTheMirror(t *testing.T) {
	h := bootForPatching(t, `offer tool 1.1; install_now tool; offer tool 1.2
		echo 'APT::Update::Post-Invoke-Success {"touch /var/lib/apt/stamp";};' >/etc/apt/apt.conf.d/99stamp`)

	const snapshot = "find /var/lib/apt /var/cache/apt /var/log/apt /tmp -mindepth 1 ! -name '*pkgcache.bin' ! -type d -printf '%p %T@\n' | sort; ls /tmp"

	before := h.must(snapshot)
	h.expect("apply --dry-run"+h.packages("upgrade: a", ""), 0, "packages.tool: 1.1 -> 1.2")

	if after := h.must(snapshot); after != before {
		t.Errorf("the dry run has changed\n%s\nto\n%s", before, after)
	}
}

func TestPatching_troubleWithMirrorsAndDisks(t *testing.T) {
	h := bootForPatching(t, `names='a b c d e f g h i j k l m'
		for name in $names; do offer p-$name 1.1; done; install_now $(printf 'p-%s ' $names)
		mkdir -p /opt/small $next/opt/small; mount -t tmpfs -o size=64k tmpfs /opt/small; head -c 1M /dev/zero >$next/opt/small/big
		for name in $names; do offer p-$name 1.2; done`)

	apply := "apply" + h.packages("upgrade: a", "")

	if out := h.expect(apply, 16, "p-a: ", "No space left on device"); strings.Contains(out, "Unpacking") {
		t.Errorf("the error quotes later packages:\n%s", out)
	}

	h.expectVersions("p-a=1.1 p-m=1.1")
	h.must("umount /opt/small; apt-get clean; mkdir /srv/kept; mv /srv/mirror/test/*.deb /srv/kept")

	if out := h.expect(apply, 16, "Failed to fetch"); strings.Count(out, "Failed to fetch") > 1 {
		t.Errorf("the error repeats itself:\n%s", out)
	}

	// Without its security suite, an upgrade is not done. Without a third party's repository, it goes on.
	h.must("mv /srv/kept/* /srv/mirror/test; echo 'deb [trusted=yes] http://127.0.0.1:9/ stable-security main' >/etc/apt/sources.list.d/dead.list")
	h.expect(apply, 16, "127.0.0.1:9")
	h.expect("status", 14, "Upgrade a could not reach a repository")

	h.must("sed -i s/-security// /etc/apt/sources.list.d/dead.list")
	h.expect(apply, 0, "cannot fetch http://127.0.0.1:9")
	h.expectVersions("p-a=1.2 p-m=1.2")
	h.expect("status", 14, "could not reach a repository")

	h.must("rm /etc/apt/sources.list.d/dead.list")
	h.expect("apply"+h.packages("upgrade: b", ""), 0)
	h.expect("status", 0)
}

// The other program takes dpkg's lock as soon as Keel has begun its copies, and installs a package of its own.
func TestPatching_aLockIsTakenAfterTheCopy(t *testing.T) {
	h := bootForPatching(t, `offer tool 1.1; install_now tool; offer tool 1.2; script preinst 'touch /run/inside; sleep 8'; offer slow 1
		cat >/usr/local/sbin/dpkg-deb <<'END'
#!/bin/sh
case "$*" in *--build*) [ -e /run/inside ] || {
	systemd-run -q -u other sh -c 'until dpkg -i /srv/mirror/test/slow.deb; do sleep 0.1; done'
	until [ -e /run/inside ]; do sleep 0.1; done; }
esac
exec /usr/bin/dpkg-deb "$@"
END
		chmod +x /usr/local/sbin/dpkg-deb`)

	h.expect("apply"+h.packages("upgrade: a", ""), 0)
	h.expectVersions("tool=1.2 slow=1")
	h.expect("undo", 0)
	h.expectVersions("tool=1.1 slow=1")
}
