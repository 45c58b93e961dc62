package image_test

import (
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

func TestPull_choosesTheVariantThatRunsEverywhere(t *testing.T) {
	for want, variants := range map[string][]string{"": {"v4", "", "v2"}, "v2": {"v4", "v3", "v2"}} {
		f := newFixture(t)

		var index v1.ImageIndex = empty.Index
		for _, variant := range variants {
			platform := &v1.Platform{OS: "linux", Architecture: runtime.GOARCH, Variant: variant}
			content := f.push("linux", runtime.GOARCH, archive(file("for-"+variant, 1)))
			index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: content, Descriptor: v1.Descriptor{Platform: platform}})
		}

		ref, err := name.ParseReference(f.ref)
		f.must(err)
		f.must(remote.WriteIndex(ref, index, remote.WithTransport(f.server.Client().Transport)))

		dir, err := f.pull()
		f.must(err)

		_, err = os.Stat(dir + "/for-" + want)
		f.must(err)
	}
}

func TestPull_namesThePlatformsOfAnIndexWithoutOurs(t *testing.T) {
	f := newFixture(t)

	var index v1.ImageIndex = empty.Index
	for system, architecture := range map[string]string{"linux": "s390x", "windows": "amd64", "unknown": "unknown"} {
		platform := &v1.Platform{OS: system, Architecture: architecture}
		content := f.push(system, architecture, archive(file("a", 1)))
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: content, Descriptor: v1.Descriptor{Platform: platform}})
	}

	ref, err := name.ParseReference(f.ref)
	f.must(err)
	f.must(remote.WriteIndex(ref, index, remote.WithTransport(f.server.Client().Transport)))

	const want = "the image is for linux/s390x, windows/amd64, but this host runs linux/" + runtime.GOARCH

	if _, err := f.pull(); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v", err)
	}
}
