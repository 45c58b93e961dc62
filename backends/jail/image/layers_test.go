package image_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
)

// layerDirectories stores layers as plain directories, and only counts the calls of Prune.
type layerDirectories struct {
	driver.Layers

	images *directories
	stored sync.Map
	prunes atomic.Int32
}

func (l *layerDirectories) Has(layer string) bool {
	_, has := l.stored.Load(layer)

	return has
}

func (l *layerDirectories) Create(_ context.Context, layer string, fill func(string) error) error {
	err := fill(l.images.t.TempDir())
	if err == nil {
		l.stored.Store(layer, true)
	}

	return err
}

func (l *layerDirectories) Stack(ctx context.Context, dataset string, _ []string) error {
	return l.images.Create(ctx, dataset, 0, func(string) error { return nil })
}

func (l *layerDirectories) Prune(context.Context) error {
	l.prunes.Add(1)

	return nil
}

func withLayers(t *testing.T) (*fixture, *layerDirectories) {
	layers := &layerDirectories{}
	f := newFixtureWith(t, layers)
	layers.images = f.datasets

	return f, layers
}

func TestPull_storesALayerOnce(t *testing.T) {
	f, _ := withLayers(t)

	var d download

	for _, own := range []string{"first", "second"} {
		f.push("linux", runtime.GOARCH, sharedLayer(), archive(file(own, 1)))
		f.serve(d.ServeHTTP)

		_, err := f.pull()
		f.must(err)
	}

	f.wantRequests(&d, "")

	if f.isCached(sharedLayer()) {
		t.Error("its download has stayed")
	}
}

func TestPull_refusesLayers(t *testing.T) {
	for want, layers := range map[string][][]byte{
		"max-image-size": {archive(file("a", 600<<10)), archive(file("b", 600<<10))},
		"at most 160":    slices.Repeat([][]byte{sharedLayer()}, 161),
	} {
		f, _ := withLayers(t)
		f.push("linux", runtime.GOARCH, layers...)

		if _, err := f.pull(); !strings.Contains(fmt.Sprint(err), want) || f.count() != 0 {
			t.Errorf("got %v and %d images, want %s", err, f.count(), want)
		}
	}
}

func TestCollect_removesNoLayerDuringAPull(t *testing.T) {
	f, layers := withLayers(t)
	f.push("linux", runtime.GOARCH, sharedLayer())

	f.serve(func(w http.ResponseWriter, r *http.Request) {
		_, _ = f.store.PruneLayers(r.Context())
		_ = f.store.Collect(r.Context(), image.Needs{}, nil)
		_, _ = w.Write(sharedLayer())
	})

	_, err := f.pull()
	f.must(err)

	during := layers.prunes.Load()
	f.must(f.store.Collect(t.Context(), image.Needs{}, nil))

	if after := layers.prunes.Load(); during != 0 || after != 1 {
		t.Errorf("%d prunes during the pull, and %d after it", during, after)
	}
}

func TestPull_ofAnUnchangedImagePassesARateLimit(t *testing.T) {
	for _, hasIndex := range []bool{false, true} {
		f := newFixture(t)
		img := f.push("linux", runtime.GOARCH, sharedLayer())

		if hasIndex {
			ref, err := name.ParseReference(f.ref)
			f.must(err)

			platform := v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: runtime.GOARCH}}
			index := mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: img, Descriptor: platform})
			f.must(remote.WriteIndex(ref, index, remote.WithTransport(f.server.Client().Transport)))
		}

		f.mustPull()
		f.limited.Store(true)
		f.mustPull()
	}
}

func TestPull_refusesALayerThatTheConfigurationLacks(t *testing.T) {
	f, _ := withLayers(t)
	complete := f.push("linux", runtime.GOARCH, sharedLayer())

	manifest, err := complete.Manifest()
	f.must(err)

	manifest.Layers = slices.Repeat(manifest.Layers, 2)

	text, err := json.Marshal(manifest)
	f.must(err)

	ref, err := name.ParseReference(f.ref)
	f.must(err)
	f.must(remote.Put(ref, rawManifest(text), remote.WithTransport(f.server.Client().Transport)))

	if _, err := f.pull(); !strings.Contains(fmt.Sprint(err), "different layers") {
		t.Errorf("got %v", err)
	}
}

type rawManifest []byte

func (m rawManifest) RawManifest() ([]byte, error) { return m, nil }
