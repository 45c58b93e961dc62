package download

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/contract"
)

func TestEnsure_followsNoLinkToASiblingWithTheSamePrefix(t *testing.T) {
	root := t.TempDir()
	contract.Files("opt/x/a", "", "opt/x2/a", "theirs")(t, root)
	check(t, os.Symlink("../x2", root+"/opt/x/link"))
	before := contract.Snapshot(t, root+"/opt")

	p, _ := serve(t, tarball(t, "link/a"), params{"unpack": "true"})
	if err := ensure(t, New(), root, p).Err; !strings.Contains(fmt.Sprint(err), "escapes") {
		t.Errorf("got %v", err)
	}

	before.Unchanged(t, root+"/opt", "a rejected archive")
}

func TestEnsure_unpacksNoDirectoryThatOthersCanWrite(t *testing.T) {
	root := t.TempDir()
	p, _ := serve(t, tarball(t, "d/"), params{"unpack": "true"})
	check(t, ensure(t, New(), root, p).Err)

	info, err := os.Stat(root + "/opt/x/d")
	check(t, err)

	if info.Mode() != fs.ModeDir|0o755 {
		t.Errorf("the mode is %s", info.Mode())
	}
}

func TestEnsure_unpacksNothingForAnUnknownOwner(t *testing.T) {
	for _, key := range []string{"owner", "group"} {
		root := t.TempDir()
		contract.Files("etc/passwd", "", "etc/group", "")(t, root)

		p, requests := serve(t, tarball(t, "a"), params{"unpack": "true", key: "eve"})
		if err := ensure(t, New(), root, p).Err; !strings.Contains(fmt.Sprint(err), key+`: "eve"`) || requests.Load() > 0 {
			t.Errorf("%s: got %v after %d requests", key, err, requests.Load())
		}
	}
}

func TestScan_limitsTheSumOfAllMembers(t *testing.T) {
	name := t.TempDir() + "/archive"
	check(t, os.WriteFile(name, tarball(t, "aa", "bb"), 0o600))

	archive, err := os.Open(name)
	check(t, err)
	t.Cleanup(func() { check(t, archive.Close()) })

	for limit, fits := range map[int64]bool{3: false, 4: true} {
		if _, err := (desired{source: source{maxBytes: limit}}).scan(t.Context(), archive); (err == nil) != fits {
			t.Errorf("limit %d: got %v", limit, err)
		}
	}
}

func TestEnsure_keepsNoCopyOfTheArchive(t *testing.T) {
	root := t.TempDir()
	p, _ := serve(t, tarball(t, "a"), params{"unpack": "true"})
	check(t, ensure(t, New(), root, p).Err)

	if _, err := os.Stat(root + spoolFile); !os.IsNotExist(err) {
		t.Errorf("got %v", err)
	}
}
