package image_test

import (
	"archive/tar"
	"bytes"
	"os"
	"runtime"
	"testing"
)

func TestPull_sharesTheFilesOfCommonLayers(t *testing.T) {
	const large = 40 << 10

	f := newFixture(t)
	base := archive(file("same", large), file("small", 9), file("content", large), file("mode", large))

	f.push("linux", runtime.GOARCH, base)
	old, err := f.pull()
	f.must(err)

	// Only its last byte tells this file from the old one.
	content := archive(file("content", large))
	content[512+large-1] = 1

	f.push("linux", runtime.GOARCH, base, content, archive(tar.Header{Name: "mode", Size: large, Mode: 0o600}))
	next, err := f.pull()
	f.must(err)

	for name, want := range map[string]bool{"same": true, "small": false, "content": false, "mode": false} {
		before, err := os.Stat(old + "/" + name)
		f.must(err)

		after, err := os.Stat(next + "/" + name)
		f.must(err)

		if got := os.SameFile(before, after); got != want {
			t.Errorf("%s is shared: %t, want %t", name, got, want)
		}
	}

	if data, err := os.ReadFile(next + "/content"); !bytes.HasSuffix(data, []byte{1}) {
		t.Errorf("the new content is lost: %v", err)
	}
}
