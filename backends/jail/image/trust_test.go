package image_test

import (
	"bytes"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/image"
)

func TestImport_cannotClaimADigest(t *testing.T) {
	f := newFixture(t)
	saved := f.dockerArchive(sharedLayer())

	err := f.store.Import(t.Context(), "localhost/app@sha256:"+strings.Repeat("a", 64), bytes.NewReader(saved))
	if !strings.Contains(fmt.Sprint(err), "cannot claim a digest") || f.count() != 0 {
		t.Errorf("got %v and %d images", err, f.count())
	}
}

func TestPull_keepsLayersPrivate(t *testing.T) {
	f := newFixture(t)
	f.push("linux", runtime.GOARCH, sharedLayer())
	f.mustPull()

	for _, path := range []string{f.dir + "/tmp", f.dir + "/blobs", f.cached(sharedLayer())} {
		if info, err := os.Stat(path); err != nil || info.Mode()&0o077 != 0 {
			t.Errorf("%s is not private: %v", path, err)
		}
	}
}

func TestOpen_refusesACAFileWithoutCertificates(t *testing.T) {
	_, err := image.Open(image.Options{Dir: t.TempDir(), CAFile: "/etc/passwd"})
	if !strings.Contains(fmt.Sprint(err), "no PEM certificate") {
		t.Errorf("got %v", err)
	}
}

func TestImport_outlivesItsOtherNamesAndMatchesOnlyItsDigest(t *testing.T) {
	f := newFixture(t)
	saved := f.dockerArchive(sharedLayer())

	for _, ref := range []string{f.ref, "localhost/other:1"} {
		f.must(f.store.Import(t.Context(), ref, bytes.NewReader(saved)))
	}

	f.must(f.store.Remove(t.Context(), "localhost/other:1", func(string) error { return nil }))

	if f.count() != 1 {
		t.Error("the image is gone")
	}

	_, err := f.store.Resolve(t.Context(), f.ref+"@sha256:"+strings.Repeat("a", 64), false)
	if !strings.Contains(fmt.Sprint(err), "MANIFEST_UNKNOWN") {
		t.Errorf("another digest: got %v", err)
	}
}
