package image_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
)

// directories stores datasets as plain directories.
type directories struct {
	driver.Datasets
	t     *testing.T
	free  int64
	paths sync.Map
}

func (d *directories) Free(context.Context) (int64, error) { return d.free, nil }

func (d *directories) Path(name string) string {
	path, _ := d.paths.Load(name)
	return fmt.Sprint(path)
}

func (d *directories) Mount(context.Context, string) error { return nil }

func (d *directories) List(context.Context) (map[string]driver.Dataset, error) {
	list := map[string]driver.Dataset{}
	for name := range d.paths.Range {
		list[name.(string)] = driver.Dataset{}
	}
	return list, nil
}

func (d *directories) Create(_ context.Context, name string, _ int64, fill func(string) error) (err error) {
	if _, ok := d.paths.Load(name); !ok {
		dir := d.t.TempDir()
		if err = fill(dir); err == nil {
			d.paths.Store(name, dir)
		}
	}
	return err
}

func (d *directories) Destroy(_ context.Context, name string) error { d.paths.Delete(name); return nil }

// A fixture is a Store, and a registry with a private CA.
type fixture struct {
	*testing.T
	store    *image.Store
	options  image.Options
	datasets *directories
	server   *httptest.Server
	ref      string
	dir      string                           // of the store
	blob     atomic.Pointer[http.HandlerFunc] // replaces the download of the layer
	limited  atomic.Bool                      // no manifest can be downloaded

	intercept atomic.Pointer[func(http.ResponseWriter, *http.Request) (isHandled bool)]
}

func newFixture(t *testing.T) *fixture { return newFixtureWith(t, nil) }

func newFixtureWith(t *testing.T, layers driver.Layers) *fixture {
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	f := &fixture{T: t, dir: t.TempDir(), datasets: &directories{t: t, free: 1 << 40}}
	handler := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	f.server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if h := f.intercept.Load(); h != nil && (*h)(w, r) {
			return
		}
		if h := f.blob.Load(); h != nil && strings.HasSuffix(r.URL.Path, fmt.Sprintf("%x", sha256.Sum256(archive(file("a", 9))))) {
			(*h)(w, r)
			return
		}
		if f.limited.Load() && r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/manifests/") {
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(f.server.Close)
	f.ref = f.server.Listener.Addr().String() + "/app:1"
	ca := t.TempDir() + "/ca.pem"
	f.must(os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: f.server.Certificate().Raw}), 0o600))
	var err error
	f.options = image.Options{Now: time.Now, Driver: driver.Driver{OS: "linux", Datasets: f.datasets, Layers: layers}, Parent: "p", Dir: f.dir, CAFile: ca, MaxSize: 1 << 20, Timeout: 5 * time.Second}
	f.store, err = image.Open(f.options)
	f.must(err)
	t.Cleanup(func() { f.must(f.store.Close()) })
	return f
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func file(name string, size int64) tar.Header { return tar.Header{Name: name, Size: size, Mode: 0o755} }

func link(kind byte, name, target string) tar.Header {
	return tar.Header{Typeflag: kind, Name: name, Linkname: target}
}

func archive(headers ...tar.Header) []byte {
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for _, h := range headers {
		_ = w.WriteHeader(&h)
		_, _ = w.Write(make([]byte, h.Size))
	}
	_ = w.Close()
	return buf.Bytes()
}

func gzipped(data []byte) []byte {
	var buf bytes.Buffer
	w := gzip.NewWriter(&buf)
	_, _ = w.Write(data)
	_ = w.Close()
	return buf.Bytes()
}

// A layer has a diff ID that differs from its digest if it is compressed.
type layer struct {
	v1.Layer

	diffID v1.Hash
}

func (l layer) DiffID() (v1.Hash, error) { return l.diffID, nil }

func newLayer(data []byte) layer {
	var plain io.Reader = bytes.NewReader(data)
	if unzipped, err := gzip.NewReader(bytes.NewReader(data)); err == nil {
		plain = unzipped
	}

	diffID, _, _ := v1.SHA256(plain)

	return layer{Layer: static.NewLayer(data, types.DockerLayer), diffID: diffID}
}

func (f *fixture) push(system, arch string, layers ...[]byte) v1.Image {
	var all []v1.Layer
	for _, data := range layers {
		all = append(all, newLayer(data))
	}

	return f.pushLayers(system, arch, all...)
}

func (f *fixture) pushLayers(system, arch string, layers ...v1.Layer) v1.Image {
	img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: system, Architecture: arch, Config: v1.Config{Cmd: []string{"app"}}})
	f.must(err)
	img, err = mutate.AppendLayers(img, layers...)
	f.must(err)
	ref, err := name.ParseReference(f.ref)
	f.must(err)
	f.must(remote.Write(ref, img, remote.WithTransport(f.server.Client().Transport)))
	return img
}

func (f *fixture) pull() (dir string, err error) {
	img, err := f.store.Resolve(f.Context(), f.ref, true)
	if err != nil {
		return "", err
	}
	err = f.store.Pull(f.Context(), f.ref, img, func(jailapi.Progress) {})
	path, _ := f.datasets.paths.Load("p/" + img.ID())
	return fmt.Sprint(path), err
}

func (f *fixture) count() int {
	list, err := f.store.List(f.Context())
	f.must(err)
	return len(list)
}

func TestPull(t *testing.T) {
	f, outside := newFixture(t), t.TempDir()
	f.push("linux", runtime.GOARCH,
		archive(file("old", 1), file("run/", 0), link(tar.TypeSymlink, "var", "/run"), link(tar.TypeBlock, "sda", ""), file(outside[1:]+"/", 0), link(tar.TypeSymlink, "out", outside)),
		gzipped(archive(file(".wh.old", 0), file("var/new", 1), file("out/escaped", 1))))
	dir, err := f.pull()
	f.must(err)
	for path, want := range map[string]bool{dir + "/old": false, dir + "/sda": false, dir + "/run/new": true, outside + "/escaped": false} {
		if _, err := os.Lstat(path); (err == nil) != want {
			t.Errorf("%s: %v", path, err)
		}
	}
	f.server.Close()
	if img, err := f.store.Resolve(t.Context(), f.ref, false); err != nil || img.Cmd[0] != "app" {
		t.Errorf("without the registry: %+v, %v", img, err)
	}
	if err := f.store.Remove(t.Context(), f.ref, func(string) error { return driver.ErrBusy }); err == nil || f.count() != 1 {
		t.Errorf("an image in use: %v", err)
	}
	if err := f.store.Remove(t.Context(), f.ref, func(string) error { return nil }); err != nil || f.count() != 0 {
		t.Errorf("an unused image: %v", err)
	}
}

func TestRemove_byShortDigest(t *testing.T) {
	f := newFixture(t)
	f.push("linux", runtime.GOARCH, archive(file("a", 9)))
	_, err := f.pull()
	f.must(err)
	list, err := f.store.List(t.Context())
	f.must(err)
	short := list[0].Digest[:len("sha256:")+12]
	if err := f.store.Remove(t.Context(), short, func(string) error { return nil }); err != nil || f.count() != 0 {
		t.Errorf("got %v and %d images, want none", err, f.count())
	}
}

func TestPull_badInput(t *testing.T) {
	layer := func(data []byte) func(*fixture) { return func(f *fixture) { f.push("linux", runtime.GOARCH, data) } }
	serve := func(h http.HandlerFunc) func(*fixture) {
		return func(f *fixture) { layer(archive(file("a", 9)))(f); f.blob.Store(&h) }
	}
	for _, tt := range []struct {
		name, want string
		prepare    func(*fixture)
	}{
		{"missing", "NAME_UNKNOWN", func(*fixture) {}},
		{"wrong OS", "is for freebsd/", func(f *fixture) { f.push("freebsd", runtime.GOARCH) }},
		{"wrong architecture", "is for linux/s390x", func(f *fixture) { f.push("linux", "s390x") }},
		{"corrupt layer", "layer sha256:", serve(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(archive(file("b", 9))) })},
		{"hanging registry", "did not respond", serve(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })},
		{"redirect to plain HTTP", "plain HTTP", serve(http.RedirectHandler("http://registry.invalid/", http.StatusFound).ServeHTTP)},
		{"path escape", "../x", layer(archive(file("../x", 1)))},
		{"hard link escape", "passwd", layer(archive(link(tar.TypeLink, "x", "../../../../../etc/passwd")))},
		{"bomb", "max-image-size", layer(gzipped(archive(file("a", 2<<20))))},
		{"bomb of empty files", "max-image-size", layer(archive(slices.Repeat([]tar.Header{file("a", 0)}, 300)...))},
		{"bomb after the end marker", "max-image-size", layer(gzipped(make([]byte, 2<<20)))},
		{"full disk", "not enough space", func(f *fixture) { layer(archive(file("a", 1)))(f); f.datasets.free = 1 << 20 }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			tt.prepare(f)
			if _, err := f.pull(); !strings.Contains(fmt.Sprint(err), tt.want) || f.count() != 0 {
				t.Errorf("got %v and %d images, want %q", err, f.count(), tt.want)
			}
		})
	}
}

func TestImport(t *testing.T) {
	f, dir, root := newFixture(t), t.TempDir(), archive(file("a", 9))
	p, err := layout.Write(dir, empty.Index)
	f.must(err)
	f.must(p.AppendIndex(mutate.AppendManifests(empty.Index,
		mutate.IndexAddendum{Add: f.push("linux", "s390x"), Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "s390x"}}},
		mutate.IndexAddendum{Add: f.push("linux", runtime.GOARCH, root)})))
	pack := func() []byte {
		var buf bytes.Buffer
		w := tar.NewWriter(&buf)
		f.must(errors.Join(w.AddFS(os.DirFS(dir)), w.Close()))
		return buf.Bytes()
	}
	oci := pack()
	f.must(os.WriteFile(fmt.Sprintf("%s/blobs/sha256/%x", dir, sha256.Sum256(root)), archive(file("b", 9)), 0o600))
	for _, tt := range []struct {
		ref  string
		data []byte
		want string
	}{
		{"localhost/app:1", pack(), "does not match its digest"},
		{"localhost/app:1", root, "not a saved image"},
		{"localhost/app:1", archive(link(tar.TypeSymlink, "index.json", dir+"/index.json"), link(tar.TypeSymlink, "blobs", dir+"/blobs")), "not a saved image"},
		{"localhost/app:1", oci, "<nil>"},
		{"base/app", oci, "is a saved image"},
		{"base/app", nil, "is empty"},
		{"base/app", gzipped(root)[:len(gzipped(root))-4], "import image"},
		{"base/app", gzipped(root), "<nil>"},
		{"base/app", root, "exists already"},
	} {
		if err := f.store.Import(t.Context(), tt.ref, bytes.NewReader(tt.data)); !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: got %v, want %s", tt.ref, err, tt.want)
		}
	}
	if _, err := f.store.Resolve(t.Context(), "localhost/app:1", true); err != nil || f.count() != 2 {
		t.Errorf("got %v and %d images", err, f.count())
	}
}
