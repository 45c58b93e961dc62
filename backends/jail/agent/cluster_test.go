package agent

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"net/netip"
	"os"
	"runtime"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/pki"
)

// ociArchive returns an image without layers.
func ociArchive(h *testHost, version string) io.Reader {
	img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: runtime.GOOS, Architecture: runtime.GOARCH, Config: v1.Config{Cmd: []string{version}}})
	h.must(err)
	dir := h.TempDir()
	path, err := layout.Write(dir, empty.Index)
	h.must(err)
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	h.must(errors.Join(path.AppendImage(img), w.AddFS(os.DirFS(dir)), w.Close()))
	return &archive
}

// A node recreates a jail only if the reference in its assignment changes.
func TestResolveImage_pinsAnImportedImage(t *testing.T) {
	s, ctx := newTestHost(t), t.Context()
	a, err := open(ctx, s.env(), s.settings)
	s.must(err)
	defer a.release()
	const tag = "127.0.0.1:1/app:1"
	pin := func(version string) clusterapi.Image {
		s.must(a.images.Import(ctx, tag, ociArchive(s, version)))
		_, resolved, err := imageHandlers{images: a.images, drv: a.drv}.resolve(ctx, request{name: tag})
		s.must(err)
		return resolved.(clusterapi.ResolvedImage).Image
	}
	first, second := pin("v1"), pin("v2")
	if img, err := a.images.Resolve(ctx, second.Ref, false); err != nil || img.Digest != second.Local {
		t.Errorf("%s resolves to %v, %v", second.Ref, img, err)
	}
	if img, err := a.images.Resolve(ctx, first.Ref, false); err != nil || img.Digest != first.Local {
		t.Errorf("%s, which was pinned to v1, resolves to %v, %v", first.Ref, img, err)
	}
}

func TestLastAddress_isThatWhichTheClusterHasPublished(t *testing.T) {
	saved := clusterclient.Context{Address: netip.MustParseAddrPort("192.0.2.1:7621"), Subnet: netip.MustParsePrefix("10.0.1.0/24")}
	file := t.TempDir() + ClusterStateFile
	content := `{"formatVersion": 1, "cluster": "` + pki.Fingerprint(nil) + `", "network": {"routes": {"10.0.1.0/24": {"address": "192.0.2.2"}}}}`

	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}

	if got := lastAddress(saved, file).String(); got != "192.0.2.2:7621" {
		t.Errorf("got %s", got)
	}
}
