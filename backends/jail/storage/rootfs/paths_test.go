package rootfs

import (
	"os"
	"testing"
)

func TestCoveredBy(t *testing.T) {
	for file, want := range map[string]bool{"/data": true, "/data/a": true, "/database": false, "/data/../etc": false, "/": false} {
		if got := CoveredBy(file, []string{"/other", "/data"}); got != want {
			t.Errorf("%s: got %t", file, got)
		}
	}
}

func TestOverlap(t *testing.T) {
	for path, want := range map[string]bool{"/": true, "/var": true, "/var/db": true, "/var/db/a": true, "/var/db2": false} {
		if got := Overlap(path, "/var/db"); got != want {
			t.Errorf("%s: got %t", path, got)
		}
	}
}

func TestExistingPart_includesADanglingSymlink(t *testing.T) {
	link := t.TempDir() + "/link"
	if err := os.Symlink("missing", link); err != nil {
		t.Fatal(err)
	}

	if got := ExistingPart(link + "/a/b"); got != link {
		t.Errorf("got %s", got)
	}
}
