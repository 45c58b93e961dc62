package image_test

import (
	"bytes"
	"context"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
)

const baseImage = "base/app"

func (f *fixture) exportKey() string {
	f.Helper()

	key, err := f.store.ExportKey(f.Context(), baseImage, nil)
	f.must(err)

	return key
}

// A backup stores an image only if its repository lacks the key.
func TestExportKey_followsEachChangeOfABaseImage(t *testing.T) {
	for name, change := range map[string]func(dir string) error{
		"a program is replaced": func(dir string) error { return os.WriteFile(dir+"/usr/bin/app", []byte("new"), 0o755) },
		"a program is added":    func(dir string) error { return os.WriteFile(dir+"/usr/bin/other", nil, 0o755) },
		"a program is removed":  func(dir string) error { return os.Remove(dir + "/usr/bin/app") },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.must(f.store.Import(t.Context(), baseImage, bytes.NewReader(archive(file("usr/bin/app", 9)))))

			before := f.exportKey()
			if again := f.exportKey(); again != before {
				t.Errorf("an unchanged image has the keys %s and %s", before, again)
			}

			f.must(change(f.datasets.Path("p/" + baseImage)))

			if f.exportKey() == before {
				t.Error("the changed image has the same key")
			}
		})
	}
}

// unmounted shows an empty directory in the place of a dataset until that is mounted, as ZFS does.
type unmounted struct {
	*directories

	isMounted bool
}

func (u *unmounted) Mount(context.Context, string) error {
	u.isMounted = true
	return nil
}

func (u *unmounted) Path(name string) string {
	if !u.isMounted {
		return u.t.TempDir()
	}

	return u.directories.Path(name)
}

func TestExport_mountsTheImage(t *testing.T) {
	f := newFixture(t)
	f.must(f.store.Import(t.Context(), baseImage, bytes.NewReader(archive(file("usr/bin/app", 9)))))

	options := f.options
	options.Dir = t.TempDir()
	options.Driver = driver.Driver{OS: "freebsd", Datasets: &unmounted{directories: f.datasets}}

	store, err := image.Open(options)
	f.must(err)
	t.Cleanup(func() { f.must(store.Close()) })

	var exported strings.Builder
	f.must(store.Export(t.Context(), baseImage, nil, &exported))

	if !strings.Contains(exported.String(), "usr/bin/app") {
		t.Error("the archive lacks the image's files")
	}
}
