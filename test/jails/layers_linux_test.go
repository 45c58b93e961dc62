package jails

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// generateLayer returns entries with so few names that they often replace those of lower layers.
func generateLayer(random *rand.Rand, dir string, depth int) (entries []layerEntry) {
	var file string

	for _, name := range []string{"a", "b", "ü ü"} {
		entry := layerEntry{Header: tar.Header{
			Name:    path.Join(dir, name),
			Mode:    []int64{0o644, 0o755, 0o4710, 0o1777}[random.IntN(4)],
			Uid:     random.IntN(3) * 500,
			Gid:     random.IntN(3) * 70,
			ModTime: time.Unix(1e9+random.Int64N(1e6), 0),
		}}

		var inside []layerEntry

		switch kind := random.IntN(12); {
		case kind < 2:
			entry.content = fmt.Sprint(random.Uint32())
			file = entry.Name
		case kind == 2:
			entry.Name = path.Join(dir, ".wh."+name)
		case kind == 3:
			entry.Typeflag = tar.TypeSymlink
			entry.Linkname = []string{"a", "../b", "/etc"}[random.IntN(3)]
		case kind == 4 && file != "":
			entry.Typeflag = tar.TypeLink
			entry.Linkname = file
		case kind == 5 && depth > 0: // a directory without an entry of its own
			entries = append(entries, generateLayer(random, entry.Name, depth-1)...)
			continue
		case kind == 6 && depth > 0:
			inside = []layerEntry{{Header: tar.Header{Name: entry.Name + "/.wh..wh..opq"}}}
			fallthrough
		case kind < 10 && depth > 0:
			entry.Typeflag = tar.TypeDir
			inside = append(inside, generateLayer(random, entry.Name, depth-1)...)
		default:
			continue
		}

		entries = append(append(entries, entry), inside...)
	}

	return entries
}

// TestLayers compares the roots of generated images with Docker's, and then gives Keel hostile ones.
func TestLayers(t *testing.T) {
	t.Parallel()

	// overlayfs lists the whiteout of a file that never existed, also in Docker, and find complains of it.
	const describe = `cd /t; find . -type d -exec stat -c '%n %A %u %g' {} + -o -exec stat -c '%N %A %u %g %h %Y' {} + 2>/dev/null | sort
		find . -type f -exec grep -H . {} + 2>/dev/null | sort`

	hosts := bootHostPair(t)
	node := hosts.keel

	rootOf := func(h host, tag string, hostUsers bool) string {
		p := h.newProject("layers", "")
		p.edit(fmt.Sprintf("app: {image: '%s/%s', x-keel: {hostUsers: %t}}", registry, tag, hostUsers))

		return p.sh(p.prelude + "compose run --rm -T app 2>log || { cat log; exit 1; }")
	}

	for seed, count := range []int{2, 5, 12, 120} {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		layers := []v1.Layer{node.baseLayer("busybox")}

		for range count {
			var entries []layerEntry
			for tree := range 1 + 60/count {
				entries = append(entries, generateLayer(random, fmt.Sprint("t/", tree), 2)...)
			}

			layers = append(layers, node.layerOf(entries...))
		}

		tag := fmt.Sprint("generated:", seed)
		hosts.registry.pushLayers(tag, v1.Config{Cmd: []string{"sh", "-c", describe}}, append(layers, layers[1])...)

		want := rootOf(hosts.docker, tag, true)
		t.Logf("%s has %d lines", tag, strings.Count(want, "\n"))

		for _, hostUsers := range []bool{true, false} {
			if diff := cmp.Diff(want, rootOf(node, tag, hostUsers)); diff != "" {
				t.Errorf("%s, with hostUsers: %t (-Docker +Keel):\n%s", tag, hostUsers, diff)
			}
		}
	}

	testHostileLayers(node, hosts.registry)
	testInterruptedPulls(node, hosts.registry)
}

func testHostileLayers(node host, sites siteRegistry) {
	link := func(kind byte, name, target string) layerEntry {
		return layerEntry{Header: tar.Header{Typeflag: kind, Name: name, Linkname: target}}
	}

	const victims = "find /root/victim -printf '%p %m %n %s %C@\n'"

	before := node.sh("mkdir victim; echo safe >victim/file; " + victims)
	out := link(tar.TypeSymlink, "out", "/root/victim")

	for i, entry := range []layerEntry{
		program("out/file", ""),
		program("out/.wh.file", ""),
		program("out/.wh..wh..opq", ""),
		program(".wh..", ""),
		program("../../../../../../root/victim/file", ""),
		link(tar.TypeLink, "copy", "out/file"),
		link(tar.TypeLink, "copy", "../../../../../../root/victim/file"),
	} {
		sites.pushLayers(fmt.Sprint("hostile:same-", i), v1.Config{}, node.layerOf(out, entry))
		sites.pushLayers(fmt.Sprint("hostile:above-", i), v1.Config{}, node.layerOf(out), node.layerOf(entry))
		node.sh(fmt.Sprintf("keel image pull %s/hostile:same-%d %[1]s/hostile:above-%[2]d || true", registry, i))
	}

	testHostileMountPoints(node, sites)

	if after := node.sh("keel image prune >/dev/null; " + victims); after != before {
		node.Errorf("the files of the host were\n%s\nand are\n%s", before, after)
	}
}

// testHostileMountPoints runs images whose symlinks lead runc to /root/victim.
func testHostileMountPoints(node host, sites siteRegistry) {
	symlinks := func(target string, names ...string) v1.Layer {
		var entries []layerEntry
		for _, name := range names {
			entries = append(entries, layerEntry{Header: tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: target}})
		}

		return node.layerOf(entries...)
	}

	busybox := node.baseLayer("busybox")
	p := node.newProject("hostile", "")

	sites.pushLayers("hostile:dev", v1.Config{}, busybox, symlinks("/root/victim", "dev", "proc", "sys"),
		symlinks("/root/victim/file", "etc/hosts"), symlinks("/root/victim/new", "etc/resolv.conf"))

	for _, hostUsers := range []bool{true, false} {
		p.edit(fmt.Sprintf("app: {image: '%s/hostile:dev', x-keel: {hostUsers: %t}}", registry, hostUsers))
		p.compose("run --rm -T app stat -c %F /dev /proc /sys /dev/null 2>/dev/null", "^(directory\n){3}character special file$")
	}

	// The volume would cover the root, and bring its own dev.
	sites.pushLayers("hostile:root", v1.Config{}, busybox, symlinks("/root/victim", "seed/dev"), symlinks("/", "seed/inner"))
	p.edit("app: {image: '" + registry + "/hostile:root', volumes: ['data:/seed', 'data:/seed/inner']}")
	p.refuses("run --rm -T app true", "which is reserved")
	p.compose("down --volumes", "")
}

// testInterruptedPulls kills the agent and prunes during the pull of an image with 127 layers.
func testInterruptedPulls(node host, sites siteRegistry) {
	const pull = "keel image pull " + registry + "/deep:1"

	layers := []v1.Layer{node.baseLayer("busybox")}
	for i := range 126 {
		layers = append(layers, node.layerOf(program(fmt.Sprint("deep/", i), "")))
	}

	sites.pushLayers("deep:1", v1.Config{}, layers...)

	p := node.newProject("bystander", "")
	p.edit("web: {SITE}", "deep: {image: "+registry+"/deep:1, profiles: [jobs], x-keel: {hostUsers: false}}")
	p.compose("up -d", "")

	node.sh(pull + ` & until test $(ls /var/db/keel/*/layers | wc -l) -gt 10; do :; done
		systemctl kill --kill-whom=main -s KILL keel-jail-agent; wait`)
	node.eventually("keel get jails")
	node.sh(pull + " & for i in 1 2 3 4 5; do keel image prune; done; wait $!")

	p.compose("run --rm deep ls /deep 2>/dev/null | wc -l", "^126$")
	p.shows("web", "latest")
	node.prints("keel image prune >/dev/null; cd /var/db/keel; ls -d */layers/* | wc -l; find */.tmp images/blobs -mindepth 1 -size +0", "^1$")
}

// largeLayers returns 26,000 files with 450 MB, which compress to a third.
func (h host) largeLayers() (layers []v1.Layer) {
	random := rand.NewChaCha8([32]byte{})
	noise := make([]byte, 5770)

	for layer, files := range []int{9000, 3000, 14000} {
		entries := make([]layerEntry, files)

		for i := range entries {
			_, _ = random.Read(noise)
			entries[i] = program(fmt.Sprintf("usr/lib/%d/package-%d/lib/%d", layer, i/12, i), strings.Repeat(string(noise), 3))
		}

		packed := h.archiveOf(entries...)
		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(packed)), nil }

		compressed, err := tarball.LayerFromOpener(open, tarball.WithCompressedCaching)
		h.must(err)

		layers = append(layers, compressed)
	}

	return layers
}

// BenchmarkRelease measures the first pull of a large image, and the pull and up -d of a release that changes one
// line. Docker and Keel take turns.
func BenchmarkRelease(b *testing.B) {
	hosts := bootHostPair(b)
	large := hosts.keel.largeLayers()
	times := map[string][]float64{}

	publish := func(version int) {
		own := hosts.keel.release(version, "")
		hosts.registry.pushLayers("large:latest", releaseConfig, own[0], large[0], large[1], large[2], own[1])
	}

	measure := func(step, before, script string) {
		for name, h := range map[string]host{"keel": hosts.keel, "docker": hosts.docker} {
			p := h.newProject("large", "")
			p.edit("web: {image: " + registry + "/large, restart: always}")
			p.sh(p.prelude + before + "; sync")

			times[step+name] = append(times[step+name], p.seconds(p.prelude+script))
		}
	}

	publish(0)

	for range 3 {
		measure("pull", "compose down --rmi all", "compose pull")
	}

	measure("start", ":", "compose up -d")

	used := func() float64 { return hosts.keel.number("du -sxk /var/db/keel | cut -f1") }
	before := used()

	for version := 1; version <= 5; version++ {
		publish(version)
		measure("release", ":", "compose pull && compose up -d")

		if version == 1 {
			b.ReportMetric(used()-before, "release-KiB")
		}
	}

	for _, step := range []string{"pull", "release"} {
		b.ReportMetric(median(times[step+"keel"]), step+"-s")
		b.ReportMetric(median(times[step+"keel"])/median(times[step+"docker"]), step+"-keel/docker")
	}
}
