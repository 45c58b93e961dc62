package download

import (
	"io/fs"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestManifest_storedFormat(t *testing.T) {
	archive := desired{path: "/opt/tool", strip: 1, include: []string{"bin"}}
	archive.sha256 = strings.Repeat("0f", 32)

	statetest.Check(t, "node-agent", archive.manifestFile(), handler.ManifestFormat(), manifestRecord{Files: manifest{
		"bin/tool": {Mode: 0o755, Size: 1, SHA256: strings.Repeat("1f", 32)},
		"bin/link": {Mode: fs.ModeSymlink, Target: "tool"},
	}})
}

func TestEnsure_leavesANewerManifestAlone(t *testing.T) {
	root := t.TempDir()
	p, requests := serve(t, tarball(t, "a"), params{"unpack": "true"})

	archive, err := read(&handler.Values{Params: p})
	check(t, err)
	statetest.PutNewer(t, root+archive.manifestFile())

	statetest.ExpectNewer(t, ensure(t, New(), root, p).Err)

	if requests.Load() > 0 {
		t.Error("the archive was downloaded, as for a missing manifest")
	}
}
