package jails

import (
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/tlspu/keel/test/support/doctest"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

const composePage = "docs/compose.md"

// A buildHost runs Keel, both builders, and a registry that mirrors Docker Hub. Docker is not started.
type buildHost struct {
	host

	registry siteRegistry
}

func bootBuildHost(t testing.TB) buildHost {
	return bootBuildHostOn(t, machine.NewSwitch(t, "192.0.2.254/24"))
}

func bootBuildHostOn(t testing.TB, network *machine.Switch) buildHost {
	h := host{t, machine.Boot(t, machine.Options{Root: "builders-root", Containers: true})}
	h.installPackage()
	network.Attach(t, h.Host, "192.0.2.2/24")

	h.write("/etc/keel/keel.yaml", `jail-agent: {min-ready: 1s, insecure-registry: ["`+registry+`"]}`)
	h.write("/etc/containers/registries.conf", `[[registry]]
prefix = "docker.io"
location = "127.0.0.1:5000"
insecure = true

[[registry]]
location = "`+registry+`"
insecure = true
`)

	// buildah's default limits exceed those of a test machine, which it may not raise.
	h.write("/etc/containers/containers.conf", "[containers]\ndefault_ulimits = ['nofile=1024:1024', 'nproc=1024:1024']\n")

	h.write("/etc/docker/daemon.json", `{"data-root": "/var/lib/containerd/docker", "registry-mirrors": ["http://127.0.0.1:5000"],
		"insecure-registries": ["`+registry+`"], "exec-opts": ["native.cgroupdriver=cgroupfs"]}`)

	// overlayfs cannot store layers on the host's root, which is an overlay itself.
	h.sh(`mkdir -p /dev/net /var/cache/keel; mknod /dev/net/tun c 10 200; mount --bind /var/lib/kubelet /var/cache/keel
		sysctl net.ipv4.ip_forward=0; echo nameserver 192.0.2.2 >/etc/resolv.conf; systemctl enable --now keel-jail-agent`)

	b := buildHost{host: h, registry: startSiteRegistry(h, network)}
	b.pushBase("first")

	return b
}

// pushBase publishes busybox under a name that Debian's list of short names lacks.
func (b buildHost) pushBase(version string) {
	b.registry.pushLayers("library/nginx:latest", v1.Config{}, b.baseLayer("busybox"), b.layerOf(program("version", "echo "+version)))
}

// startDocker also installs Docker Compose, with the newer buildx that it needs.
func (b buildHost) startDocker() {
	parts.Need(b, "docker-compose", "docker-buildx")

	for _, name := range []string{"docker-compose", "docker-buildx"} {
		plugin, err := os.ReadFile(parts.Path(name))
		b.must(err)
		b.write("/usr/local/lib/docker/cli-plugins/"+name, string(plugin))
	}

	// conda-forge's build does not know its own version, which Docker Compose asks for.
	b.sh(`cd /usr/local/lib/docker; mv cli-plugins/docker-buildx .
		cat >cli-plugins/docker-buildx <<'END'
#!/bin/sh
[ "$1" = docker-cli-plugin-metadata ] || exec /usr/local/lib/docker/docker-buildx "$@"
/usr/local/lib/docker/docker-buildx "$@" | sed s/v0.0.0+unknown/v0.34.1/
END
		chmod +x docker-buildx cli-plugins/*; systemctl start docker`)
}

const pageDockerfile = `FROM nginx AS render
ARG GREETING
COPY page /page
RUN echo "$GREETING $(cat /page) $(/version)" >/index.html

FROM nginx
COPY --from=render /index.html /www/
HEALTHCHECK --interval=1s CMD test -s /www/index.html
CMD ["sh", "-c", "trap exit TERM; httpd -f -h /www & wait $!"]
`

const pageService = "web: {build: {args: {GREETING: hello}}, restart: always, deploy: {update_config: {monitor: 1s}}}"

// newPage writes a project whose service web serves the file page. It is not deployed yet.
func (b buildHost) newPage(t testing.TB, name string) project {
	p := host{t, b.Host}.newProject(name, "")
	p.write(p.dir+"/Dockerfile", pageDockerfile)
	p.write(p.dir+"/page", "one")
	p.edit(pageService)

	return p
}

func (p project) pidOf(service string) string {
	return p.sh("keel get jail/" + strings.TrimPrefix(p.dir, "/root/") + "-" + service + " -o yaml | grep ' pid:\\|^pid:'")
}

func TestBuild_withBuildah(t *testing.T) {
	t.Parallel()

	b := bootBuildHost(t)
	b.run(t)
	t.Run("limits", func(t *testing.T) { testBuildahsLimits(b.newPage(t, "limits")) })
	b.prints("sysctl -n net.ipv4.ip_forward", "^0$")
}

func TestBuild_withDocker(t *testing.T) {
	t.Parallel()

	b := bootBuildHost(t)
	b.sh("systemctl start docker; mv /usr/bin/buildah /root")
	b.run(t)
	b.prints("docker images -q --filter dangling=true; docker images -q '127.0.0.1:*/*'", "^$")
}

func TestBuild_inACluster(t *testing.T) {
	t.Parallel()

	b := bootBuildHost(t)
	b.sh("keel cluster init 192.0.2.2")

	p := b.newPage(t, "shop")
	p.prelude = "export KEEL_CONTEXT=/var/db/keel-controlplane/operator.json; " + p.prelude
	p.refuses("up --wait --build", "the nodes of a cluster need a registry")

	const web = "web: {image: '" + registry + "/shop:1', build: ., restart: always, deploy: {update_config: {monitor: 1s}}, %s}"

	p.edit(fmt.Sprintf(web, "pull_policy: build"))
	p.compose("build", "")
	p.refuses("up --wait", "pull image")

	for _, page := range []string{"one", "two"} {
		p.write(p.dir+"/page", page)
		p.compose("up --wait --build", "")
		p.shows("web", page)
	}

	p.compose("up --wait --build", `unchanged +service/shop-web`)

	t.Log("a node's firewall blocks a new port")
	p.sh(`ip route replace default via 192.0.2.254
		nft 'table inet filter { chain input { type filter hook input priority 0; tcp dport 5432 drop; }; }'`)
	p.edit(fmt.Sprintf(web, "ports: ['5432:80']"))
	p.refuses("up --wait", "node .*: the host's firewall blocks port 5432")
	p.fails(p.prelude+"keel compose convert | keel apply -f -", "blocks port 5432")
}

// The new host has no builder, and the base image's registry is lost with the old host.
func TestRecover_aBuiltImage(t *testing.T) {
	l := newLoss(t)

	old := bootBuildHostOn(t, l.network)
	old.installRestic()

	p := old.newPage(t, "shop")
	p.write(p.dir+"/compose.override.yaml", l.restSecret()+`services: {web: {volumes: ["data:/data"]}}
volumes: {data: {x-keel: {backup: {secret: backups, every: 24h}}}}`)

	p.compose("up --wait", "")
	p.compose("exec web sh -c 'echo row >/data/rows'; keel volume backup shop-data", "")

	p.host = l.replace(old.host)
	p.prints("RESTIC_REPOSITORY="+l.rest.url+"/keel/ RESTIC_PASSWORD=change-this-too keel compose recover --take-over --yes", "is recovered")
	p.shows("web", "^hello one first")
	p.compose("exec web cat /data/rows", "^row$")

	before := p.pidOf("web")
	p.compose("up --wait", "")

	if p.pidOf("web") != before {
		t.Error("the first up after the recovery has restarted the service")
	}
}

// TestBuild_example is the sample that make test runs.
func TestBuild_example(t *testing.T) {
	t.Parallel()

	b := bootBuildHost(t)
	b.registry.pushLayers("library/busybox:latest", v1.Config{}, b.baseLayer("busybox"))

	section := doctest.Section(t, composePage, "Build images")
	b.write("/root/hello/compose.yaml", section.Blocks(t, "yaml")[0])
	b.write("/root/hello/Dockerfile", section.Blocks(t, "dockerfile")[0])
	section.Check(t, b.sh("cd hello; "+section.Script()))
}

// run runs the scenarios that apply to both builders.
func (b buildHost) run(t *testing.T) {
	tests := map[string]func(buildHost, project){
		"rebuilds":  testRebuilds,
		"buildkeys": testBuildKeys,
		"badbuilds": testBadBuilds,
		"several":   testSeveralBuilds,
		"pulled":    testBuiltOrPulled,
		"nightly":   testNightlyBuilds,
	}

	for _, name := range slices.Sorted(maps.Keys(tests)) {
		t.Run(name, func(t *testing.T) {
			p := b.newPage(t, name)
			tests[name](b, p)
			p.sh("keel compose -p " + name + " down --remove-orphans")
		})
	}
}

func testRebuilds(_ buildHost, p project) {
	p.refuses("diff", "build its image")
	p.refuses("up -d --no-build", "has no image yet")
	p.compose("up --wait", `changed +image/localhost/rebuilds-web`)
	p.shows("web", "^hello one ")

	first := p.pidOf("web")

	p.compose("up --wait --build", `unchanged +image/`)
	p.write(p.dir+"/page", "two")
	p.compose("up --wait --pull always; keel compose pull; keel compose diff", "")

	if p.pidOf("web") != first {
		p.Error("an unchanged build has restarted the service")
	}

	p.compose("run --rm --build web cat /www/index.html 2>/dev/null", `^hello two \w+$`)
	p.shows("web", "one")

	p.write(p.dir+"/page", "never deployed")
	p.compose("build", `changed +image/`)

	unused := p.sh("keel get images | grep rebuilds-web:latest | grep -oE 'sha256:[0-9a-f]{8}'")

	p.write(p.dir+"/page", "three")
	p.compose("up --wait --build", "")
	p.shows("web", "three")
	p.eventually("! keel get images | grep " + unused)

	p.sh("mkdir -p /root/bare; ln -sf /usr/bin/keel /root/bare")
	p.prints(p.prelude+"PATH=/root/bare keel compose rollback", "")
	p.shows("web", "one")
	p.fails(p.prelude+"PATH=/root/bare keel compose build", "install the packages buildah and slirp4netns")

	// The image has kept its HEALTHCHECK.
	p.compose("exec web rm /www/index.html", "")
	p.eventually("keel get jail/rebuilds-web -o yaml | grep '^ready: false'")

	p.compose("down --rmi local", `deleted +image/localhost/rebuilds-web`)
}

// testSeveralBuilds has a slow base image, a service that begins with it, and one that is independent of both.
func testSeveralBuilds(_ buildHost, p project) {
	const service = `%s: {build: {dockerfile_inline: "FROM %s\nRUN %s"}, command: [sleep, 1d], stop_grace_period: 0s}`

	declare := func(ofBase, ofOther string) {
		p.edit(fmt.Sprintf(service, "a", "nginx", ofBase), fmt.Sprintf(service, "b", "nginx", ofOther),
			fmt.Sprintf(service, "c", "several-a", "cp /base /copy"))
	}

	declare("sleep 3; echo one >/base", "echo independent")
	p.prints(p.prelude+"GOMAXPROCS=3 keel compose up --wait 2>&1", `(?m)^b \| .*independent`)
	p.compose("exec c cat /copy", "^one$")

	p.Log("only the changed image is delivered")
	declare("sleep 3; echo one >/base", "echo changed")
	p.sh(p.prelude + `mkdir -p /root/spy; for program in $(command -v docker; command -v buildah || true); do
		printf '#!/bin/sh\necho "$*" >>/root/spy/calls; exec %s "$@"' $program | install /dev/stdin /root/spy/${program##*/}
	done; PATH=/root/spy:$PATH keel compose up --wait --build`)
	p.prints("grep -c 'push --quiet' /root/spy/calls", "^1$")

	p.Log("a failure stops the slow build, and changes no image")
	declare("sleep 600; echo two >/base", "sleep 1; false")
	p.fails(p.prelude+"GOMAXPROCS=3 timeout 120 keel compose up --wait --build", "cannot build b: ")
	p.compose("run --rm a cat /base 2>/dev/null", "^one$")
}

func testBuildKeys(_ buildHost, p project) {
	p.write(p.dir+"/token", "hunter2")
	p.write(p.dir+"/assets/logo", "logo")
	p.write(p.dir+"/app/build.txt", `FROM base AS wanted
ARG NPM_TOKEN
RUN --mount=type=secret,id=token --mount=type=secret,id=other cat /run/secrets/token /run/secrets/other | md5sum >/report
RUN env | grep -c NPM_TOKEN=swordfis >>/report; grep -o 192.0.2.77 /etc/hosts >>/report; ulimit -n >>/report
RUN wget -qO- `+registry+`/v2/ >>/report; ! wget -T 2 -qO- 127.0.0.1:5000/v2/ && sleep 1
COPY --from=assets logo /logo
FROM base
RUN false
`)
	p.write(p.dir+"/compose.yaml", `secrets: {token: {file: token}, password: {environment: PASSWORD}}
services:
  base: {build: {dockerfile_inline: "FROM nginx\nRUN touch /base"}, profiles: [never]}
  worker: {image: example/web, command: [sleep, 1d], init: true}
  web:
    image: example/web
    pull_policy: build
    command: [sleep, 1d]
    init: true
    build:
      context: app
      dockerfile: build.txt
      target: wanted
      args: {NPM_TOKEN: swordfish, PATH: /nowhere, DOCKER_HOST: "unix:///nowhere"}
      secrets: [token, {source: password, target: other}]
      additional_contexts: {assets: assets, base: "service:base"}
      extra_hosts: ["db=192.0.2.77"]
      labels: {team: a}
      shm_size: 70m
      ulimits: {nofile: 777}
      platforms: [linux/`+runtime.GOARCH+`]
`)

	p.sh(p.prelude + `export PASSWORD=hunter3; keel compose up -d >log 2>&1 &
		while kill -0 $! 2>/dev/null; do ps -eo args >>arguments; sleep 0.2; done; wait $! || { cat log; false; }
		grep -q '[b]uild-arg' arguments; ! grep -e 'hunter[23]' -e 'swordfis[h]' log arguments | grep -v PASSWORD=`)

	p.prints("keel exec buildkeys-worker -- cat /report /logo /base",
		"^"+p.sh("printf hunter2hunter3 | md5sum")+`\n1\n192.0.2.77\n777\n\{\}logo$`)
}

func testBadBuilds(_ buildHost, p project) {
	p.compose("up --wait", "")

	running := p.pidOf("web")
	images := p.sh("keel get images | grep badbuilds")

	withStep := func(step string) {
		p.write(p.dir+"/page", step)
		p.edit(pageService, fmt.Sprintf("zz: {build: {dockerfile_inline: %q}}", "FROM nginx\n"+step))
	}

	for step, want := range map[string]string{"RUN exit 3": "cannot build zz: .* exited with status", "RNU true": "cannot build zz"} {
		withStep(step)
		p.refuses("up -d --build", want)
	}

	withStep("RUN sleep 777")
	p.refuses("build zz --build-timeout 5s", "has not finished within 5s")
	p.eventually("! pgrep -xf 'sleep 777'")

	for _, signal := range []string{"INT", "KILL"} {
		p.sh(p.prelude + "systemd-run --collect --same-dir -u build -p KillMode=process keel compose up -d --build")
		p.eventually("pgrep -xf 'sleep 777'")
		p.fails(p.prelude+"timeout 5 keel compose build web", "Waiting for another build")
		p.sh("systemctl kill --kill-whom=main -s " + signal + " build")
		p.eventually("! pgrep -xf 'sleep 777' && ! systemctl is-active build")
	}

	for service, want := range map[string]string{
		"{build: gone}":                           "there is no directory /root/badbuilds/gone",
		"{build: {dockerfile: Gone}}":             "cannot read /root/badbuilds/Gone",
		"{build: {privileged: true}}":             "build.privileged: is not supported",
		"{build: {entitlements: [network.host]}}": "build.entitlements: is not supported",
		"{build: {platforms: [linux/s390x]}}":     "cannot build for the platform linux/s390x",
	} {
		p.edit("web: " + service)
		p.refuses("up -d --build", want)
	}

	if p.pidOf("web") != running || p.sh("keel get images | grep badbuilds") != images {
		p.Error("a failed build has changed the application")
	}

	p.edit(pageService)
	p.write(p.dir+"/page", "two")
	p.sh(p.prelude + "keel compose up -d --build & keel compose up -d --build; wait $!")
	p.shows("web", "two")
}

func testBuiltOrPulled(b buildHost, p project) {
	const image = registry + "/page:1"

	p.edit("web: {image: '" + image + "', build: ., restart: always, deploy: {update_config: {monitor: 1s}}}")
	p.compose("pull", "must be built")
	p.compose("up --wait", "runs a local build")
	p.shows("web", "one")

	p.write(p.dir+"/page", "pushed")
	p.compose("build --push", "")
	p.write(p.dir+"/page", "local")
	p.compose("up --wait --build", "")
	p.shows("web", "local")

	p.compose("pull; keel compose up --wait", "")
	p.shows("web", "pushed")

	// An image that was pulled needs no sources, and follows its registry.
	p.sh(p.prelude + "rm Dockerfile")
	b.registry.pushLayers("page:1", v1.Config{Cmd: []string{"sh", "-c", "trap exit TERM; echo newer >/tmp/index.html; httpd -f -h /tmp & wait $!"}},
		b.baseLayer("busybox"))
	p.compose("update", "")
	p.shows("web", "newer")
}

func testNightlyBuilds(b buildHost, p project) {
	const web = "web: {restart: always, deploy: {update_config: {monitor: 1s}}, build: {args: {GREETING: hello}, %s}}"

	p.compose("up --wait", "")
	p.write(p.dir+"/page", "two")
	b.pushBase("second")

	p.compose("update", "Left out, because they are built on this host: web")
	p.shows("web", "one first")

	p.compose("update --build", "")
	p.shows("web", "two second")

	p.write("/root/outside/Dockerfile", pageDockerfile)
	p.sh(p.prelude + "ln -s /root/outside link")

	for keys, want := range map[string]string{
		"context: /root/outside":                  "outside the project",
		"context: link":                           "outside the project",
		"dockerfile: /root/outside/Dockerfile":    "outside the project",
		"additional_contexts: {a: /root/outside}": "outside the project",
		"network: host":                           "uses the network host",
		"ssh: [default]":                          "uses an SSH agent",
	} {
		p.edit(fmt.Sprintf(web, keys))
		p.refuses("update --build", want)
	}

	p.edit("web: {restart: always, build: {secrets: [key]}}\nsecrets: {key: {file: /etc/shadow}}")
	p.refuses("update --build", "outside the project")
	p.prints("keel status || true", "outside the project")

	p.edit(fmt.Sprintf(web, `tags: ["postgres:17"]`))
	p.compose("update --build; ! keel get images | grep postgres", "")

	p.write(p.dir+"/.git/config", "url = https://ann:token@git.example.com/shop")
	p.refuses("update --build", "could read the credentials")
	p.sh(p.prelude + "rm -r .git")

	p.edit(fmt.Sprintf(web, ""), "new: {build: .}")
	p.refuses("update", "the new service new must be built")
	p.shows("web", "two second")
}

func testBuildahsLimits(p project) {
	p.compose("up --wait", "")

	p.write(p.dir+"/Dockerfile", "FROM nginx\nCOPY --link page /\n")
	p.refuses("build", "lacks COPY --link")

	p.sh("buildah --root /var/cache/keel/build/storage --runroot /run/keel-build push limits-web oci-archive:/root/private.tar")
	p.write(p.dir+"/Dockerfile", "FROM oci-archive:/root/private.tar\n")
	p.refuses("update --build", "rejected by policy")

	p.write(p.dir+"/Dockerfile", "FROM nginx\nRUN yes >/full\n")
	p.sh("mv /usr/bin/slirp4netns /root")
	p.refuses("build", "would turn this host into a router: install the package slirp4netns")

	p.sh("mv /root/slirp4netns /usr/bin; mount -t tmpfs -o size=400m tmpfs /var/cache/keel")
	p.refuses("build", "would fill the disk")
	p.prints("du -sm /var/cache/keel", `^\d\s`)
	p.sh("umount -R /var/cache/keel")
	p.shows("web", "one")
}
