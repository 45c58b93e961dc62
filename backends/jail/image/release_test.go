package image_test

import (
	"fmt"
	"io"
	"log"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
)

func TestResolve_choosesAReleaseThatTheKernelRuns(t *testing.T) {
	const refusal = "the image is for FreeBSD 16, but this host runs 15.1-RELEASE-p2"

	f := newFixture(t)

	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	defer server.Close()

	ref, err := name.ParseReference(server.Listener.Addr().String() + "/app:1")
	f.must(err)

	store, err := image.Open(image.Options{
		Now:     time.Now,
		Driver:  driver.Driver{OS: "freebsd", Datasets: f.datasets},
		Dir:     t.TempDir(),
		Timeout: time.Minute,
		Release: "15.1-RELEASE-p2",
	})
	f.must(err)
	t.Cleanup(func() { f.must(store.Close()) })

	// Each version is that in the index, followed by that in the image.
	for versions, want := range map[string]string{
		"16.0 15.1":             "chose 15.1",
		"9.3 15.0 15.2 14.3":    "chose 15.0",
		"16.0 15.3 15.2-STABLE": "chose 15.2",
		"1600007 1501000":       "chose 1501000",
		"16.0 /":                "chose /",
		"16.0":                  refusal,
		"/16.0":                 refusal,
	} {
		var index v1.ImageIndex = empty.Index

		for version := range strings.FieldsSeq(versions) {
			listed, own, _ := strings.Cut(version, "/")
			config := &v1.ConfigFile{OS: "freebsd", Architecture: runtime.GOARCH, OSVersion: own, Config: v1.Config{User: version}}

			content, err := mutate.ConfigFile(empty.Image, config)
			f.must(err)

			platform := config.Platform()
			platform.OSVersion = listed
			index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: content, Descriptor: v1.Descriptor{Platform: platform}})
		}

		f.must(remote.WriteIndex(ref, index))

		chosen, err := store.Resolve(t.Context(), ref.String(), true)

		got := fmt.Sprint(err)
		if err == nil {
			got = "chose " + chosen.User
		}

		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", versions, got, want)
		}
	}
}
