package jails

import (
	"strings"
	"testing"
)

// TestCompose_asInDocker gives a default agent what the files and scripts of Docker's users have.
func TestCompose_asInDocker(t *testing.T) {
	t.Parallel()

	node, _ := bootWithSites(t)

	for name, test := range map[string]func(project){
		"media":      testHostPaths,
		"planted":    testPlantedSymlinks,
		"exporter":   testLeavingTheIsolation,
		"jobs":       testSettingsOfAJob,
		"commands":   testFurtherCommands,
		"restricted": testRestrictedRoot,
	} {
		t.Run(name, func(t *testing.T) {
			p := host{t, node.Host}.newProject(name, "")
			test(p)

			p.compose("down --volumes", "")
		})
	}
}

func testHostPaths(p project) {
	p.edit(`web: {SITE, cap_add: [SYS_NICE], group_add: [109], stop_grace_period: 5m, env_file: ../shared.env, volumes: [
    '/etc/localtime:/etc/localtime:ro', '/etc/timezone:/etc/timezone:ro', '/mnt/media:/media', '../beside:/beside',
    './TV Shows:/TV Shows', './Música:/music:ro', './Música:/inbox', 'data:/data', 'data:/again', '/dev/null:/masked',
    '/etc/letsencrypt/live/shop/cert.pem:/cert.pem:ro', '/dev/shm:/transcode']}`,
		"certbot: {SITE, volumes: ['/etc/letsencrypt:/etc/letsencrypt']}")

	const renew = `mkdir -p /etc/letsencrypt/live/shop /etc/letsencrypt/archive; cd /etc/letsencrypt
		echo $N >archive/$N.pem; ln -sf ../../archive/$N.pem live/shop/cert.pem`

	p.sh("echo SHARED=yes >shared.env; N=1; " + renew)
	p.refuses("diff", "Note: jail/media-web gets access to .*/mnt/media.*content of /root/shared.env, capability SYS_NICE")
	p.compose("up -d", `Note: jail/media-web gets access to .*/etc/localtime \(read-only\)`)
	p.compose("up -d && keel compose diff", "^(unchanged .*\n?)+$")

	p.compose(`exec web sh -ec 'echo a >/inbox/a; echo b >/again/b; echo c >"/TV Shows/c"; cat /music/a /data/b; id -G; echo $SHARED'`, "^a\nb\n0 109\nyes$")
	p.refuses("exec web touch /music/d", "Read-only")
	p.compose("exec web sh -ec 'ping -c1 media-certbot-1; ping -c1 media_certbot_1; test -e /.dockerenv'", "")

	p.sh("N=2; " + renew)
	p.compose("restart web >/dev/null 2>&1; keel compose exec web cat /cert.pem; cat TV*/c", "^2\nc$")
}

func testPlantedSymlinks(p project) {
	p.edit("web: {SITE, volumes: ['/srv/uploads:/uploads', '.:/app']}")
	p.compose("run --rm web sh -c 'ln -s /etc /uploads/avatars; ln -s /etc /app/logs'", "")

	for _, source := range []string{"/srv/uploads/avatars", "/srv/uploads/avatars/shadow", "./logs"} {
		p.edit("web: {SITE, volumes: ['" + source + ":/in:ro']}")
		p.refuses("up -d", "which a jail may have planted")
	}

	p.edit("web: {SITE}")
	p.compose("up -d", "")
	p.refuses("cp web:/etc/hosts /srv/uploads/avatars/hosts.copy", "which a jail may have planted")

	p.edit("web: {SITE, env_file: /srv/uploads/avatars/os-release}")
	p.refuses("up -d", "--allow-file")
	p.refuses("config", "--allow-file")

	p.edit("web: {image: traefik, volumes: ['/var/run/docker.sock:/var/run/docker.sock']}")
	p.refuses("up -d", "x-keel.ingress")
}

func testLeavingTheIsolation(p project) {
	p.edit("web: {SITE, network_mode: host, pid: host, privileged: true, depends_on: [other], volumes: ['/:/host:ro,rslave']}",
		"other: {SITE}")
	p.refuses("diff", `gets access to / \(read-only\) \(this includes the agent's socket`)
	p.compose("up --wait", strings.Repeat(".*disables the isolation", 3))

	p.prints("curl -fsS 127.0.0.1", "latest")
	p.compose("exec web sh -ec 'cat /proc/1/comm; mount -t tmpfs any /tmp; umount /tmp; ls -d /host/run/systemd'", "^systemd\n/host/run/systemd$")
	p.refuses("exec web grep exporter-other /proc/mounts", "^$")
	p.shows("other", "latest")

	// Its children outlive it, and must not count as the command.
	p.sh("kill -9 $(cat /run/keel-jails/jails/keel-exporter-web/pid)")
	p.eventually("keel get jails exporter-web -o yaml | grep 'restarts: 1'; curl -fsS 127.0.0.1")
	p.compose("stop", "")
	p.fails("curl -fsS 127.0.0.1", "onnect")
}

func testSettingsOfAJob(p project) {
	p.edit("job: {SITE, profiles: [jobs], env_file: job.env, x-keel: {hostUsers: false}}")
	p.write(p.dir+"/job.env", "TARGET=production\n")
	p.compose("run --rm job sh -c 'echo $TARGET; cat /proc/self/uid_map' 2>/dev/null", `^production\s+0 +\d{6,} +65536$`)
}

func testFurtherCommands(p project) {
	p.edit("web: {image: '" + siteImage + `:2', build: ., volumes: [data:/data], command: [sh, -c, 'trap "echo reloaded" HUP; while :; do sleep 0.2; done']}`)
	p.sh("install -D /etc/passwd /var/lib/docker/volumes/commands_data/_data/row")

	p.compose("version", "^Keel Compose version ")
	p.compose("config --services; keel compose config", "(?s)^web\nname: commands.*name: commands_data")
	p.refuses("-f compose.yaml watch", `unknown command "watch"`)

	warning := p.sh(p.prelude + "keel compose up -d --no-build --no-color 2>&1 | grep Warning")
	_, remedy, _ := strings.Cut(warning, "and then: ")
	p.compose("kill; "+remedy+"; keel compose start; keel compose exec web ls /data", "row$")

	p.sh(p.prelude + "mkdir -p in/sub; echo one >in/sub/file; ln -s sub in/link")
	p.compose("cp in web:/tmp; keel compose cp in/sub/file web:/tmp/in/renamed", "^$")
	p.compose("cp web:/tmp/in out; test ! -L out/link", `"in/link" was not copied`)
	p.compose("cp web:/tmp/in/renamed .; cat out/sub/file renamed", "^one\none$")
	p.refuses("cp web:/tmp/in/link .", "is a symlink")
	p.refuses("cp web:/missing .", `has no "/missing"`)

	p.compose("kill -s HUP web", "changed")
	p.eventually(p.prelude + "keel compose logs | grep reloaded")
	p.compose("rm -f", "no service is stopped")
	p.compose("kill; keel compose rm -fv", "deleted +jail/commands-web")
	p.compose("down --rmi all; keel image prune -f", "deleted +image/.*site:2")
}

func testRestrictedRoot(p project) {
	p.sh("sed -i.default 's/{/{restrict: all, /' /etc/keel/keel.yaml; systemctl restart keel-jail-agent")
	defer p.sh("mv /etc/keel/keel.yaml.default /etc/keel/keel.yaml; systemctl restart keel-jail-agent")

	for keys, want := range map[string]string{
		"volumes: ['/mnt:/mnt']":        "--allow-host-path",
		"cap_add: [SYS_ADMIN]":          "--allow-capability",
		"pid: host":                     "pid disables the isolation",
		"env_file: /usr/lib/os-release": "--allow-file",
	} {
		p.edit("web: {SITE, " + keys + "}")
		p.refuses("up -d", want)
	}
}
