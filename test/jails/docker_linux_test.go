package jails

import (
	"net/http"
	"os"
	"runtime"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

// bootWithDocker returns a host on which Docker runs, also after a reboot. Keel is installed, and not started.
func bootWithDocker(t testing.TB) host {
	parts.Need(t, "docker-compose")

	h := host{t, machine.Boot(t, machine.Options{Root: "docker-root", Containers: true})}
	h.installPackage()

	plugin, err := os.ReadFile(parts.Path("docker-compose"))
	h.must(err)
	h.write("/usr/libexec/docker/cli-plugins/docker-compose", string(plugin))

	// overlayfs cannot store layers on the host's root, which is an overlay itself.
	h.write("/etc/docker/daemon.json", `{"data-root": "/var/db/keel/docker", "insecure-registries": ["`+registry+`"],
		"exec-opts": ["native.cgroupdriver=cgroupfs"]}`)

	h.sh("chmod +x /usr/libexec/docker/cli-plugins/*; systemctl enable --now docker")

	return h
}

// A siteRegistry serves the image site, whose command is testdata/site.sh.
type siteRegistry struct {
	host
	network *machine.Switch
}

const siteImage = registry + "/site"

// startSiteRegistry starts it on a host, with the tags 1, 2 and latest.
func startSiteRegistry(h host, network *machine.Switch) siteRegistry {
	h.write("/etc/docker/registry/config.yml", `{version: 0.1, log: {accesslog: {disabled: true}, level: error},
  storage: {filesystem: {rootdirectory: /var/lib/docker-registry}}, http: {addr: ":5000"}}`)
	h.sh("systemctl start docker-registry")
	h.eventually("curl -f " + registry)

	r := siteRegistry{host: h, network: network}
	for _, tag := range []string{"1", "2", "latest"} {
		r.push(tag, tag)
	}

	return r
}

func (r siteRegistry) push(tag, version string, moreVolumes ...string) {
	volumes := map[string]struct{}{"/cache": {}}
	for _, path := range moreVolumes {
		volumes[path] = struct{}{}
	}

	config := v1.Config{
		Cmd:     []string{"sh", "-c", r.read("test/jails/testdata/site.sh")},
		Env:     []string{"VERSION=" + version},
		Volumes: volumes,
	}

	r.pushLayers("site:"+tag, config, r.baseLayer("busybox"))
}

func (r siteRegistry) pushLayers(tag string, config v1.Config, layers ...v1.Layer) {
	img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, Config: config})
	r.must(err)

	img, err = mutate.AppendLayers(img, layers...)
	r.must(err)

	ref, err := name.ParseReference(registry+"/"+tag, name.Insecure)
	r.must(err)
	r.must(remote.Write(ref, img, remote.WithTransport(&http.Transport{DialContext: r.network.DialContext})))
}

// bootWithSites returns a host with a running agent, and a registry on another.
func bootWithSites(t testing.TB) (host, siteRegistry) {
	network := machine.NewSwitch(t, "192.0.2.254/24")

	peer := host{t, machine.Boot(t, machine.Options{Root: "jails-root"})}
	network.Attach(t, peer.Host, "192.0.2.2/24")

	node := boot(t)
	network.Attach(t, node.Host, "192.0.2.1/24")

	node.write("/etc/keel/keel.yaml", `jail-agent: {insecure-registry: ["`+registry+`"]}`)
	node.sh("systemctl enable --now keel-jail-agent")

	return node, startSiteRegistry(peer, network)
}

// A hostPair is a host with Docker and one with Keel. On both, the command compose stands for theirs.
type hostPair struct {
	docker   host
	keel     host
	registry siteRegistry
}

func bootHostPair(t testing.TB) (r hostPair) {
	r.docker = bootWithDocker(t)
	r.keel, r.registry = bootWithSites(t)
	r.registry.network.Attach(t, r.docker.Host, "192.0.2.3/24")

	for program, h := range map[string]host{"docker": r.docker, "keel": r.keel} {
		h.write("/usr/bin/compose", "#!/bin/sh\nexec "+program+` compose "$@"`)
		h.sh("chmod +x /usr/bin/compose")
	}

	return r
}
