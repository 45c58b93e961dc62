package kubetest

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// kubernetesVersion returns the version of the binaries, such as "v1.34.3".
func kubernetesVersion(t testing.TB) string {
	t.Helper()

	out, err := exec.CommandContext(t.Context(), parts.Path("kubeadm"), "version", "-o", "short").Output()
	must.NoError(t, err)

	return string(bytes.TrimSpace(out))
}

// pushImages fills the registry at an address with busybox and with the images that kubeadm.yaml leads to.
func pushImages(t testing.TB, address, version string) {
	t.Helper()

	busybox, err := tarball.ImageFromPath(parts.Dir("node-root")+"/opt/busybox.tar", nil)
	must.NoError(t, err)

	base := prebuiltLayer(t, "base")
	images := map[string]v1.Image{
		"busybox:stable": busybox,
		"etcd:3.5.16-0":  newImage(t, "etcd", base, prebuiltLayer(t, "etcd")),
		"coredns:v1.8.4": newImage(t, "coredns", programLayer(t, "coredns")),
	}

	for _, program := range []string{"kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"} {
		images[program+":"+version] = newImage(t, program, base, programLayer(t, program))
	}

	for reference, image := range images {
		tag, err := name.NewTag(address + "/" + reference)
		must.NoError(t, err)
		must.NoError(t, remote.Write(tag, image))
	}
}

func newImage(t testing.TB, entrypoint string, layers ...v1.Layer) v1.Image {
	t.Helper()

	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS:           "linux",
		Architecture: runtime.GOARCH,
		RootFS:       v1.RootFS{Type: "layers"},
		Config:       v1.Config{Entrypoint: []string{entrypoint}, Env: []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin"}},
	})
	must.NoError(t, err)

	image, err = mutate.AppendLayers(image, layers...)
	must.NoError(t, err)

	return image
}

// prebuiltLayer returns a layer that node-root.install has made.
func prebuiltLayer(t testing.TB, layer string) v1.Layer {
	t.Helper()

	archive, err := os.ReadFile(parts.Dir("node-root") + "/opt/" + layer + "-layer.tar")
	must.NoError(t, err)

	return static.NewLayer(archive, types.DockerUncompressedLayer)
}

// programLayer returns a layer with one of the parts in /usr/local/bin.
func programLayer(t testing.TB, program string) v1.Layer {
	t.Helper()

	dir := filepath.Dir(parts.Path(program))

	archive, err := exec.CommandContext(t.Context(), "tar", "-chC", dir, "--transform=s,^,usr/local/bin/,", program).Output()
	must.NoError(t, err)

	return static.NewLayer(archive, types.DockerUncompressedLayer)
}
