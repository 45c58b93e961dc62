package download

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/parts"
)

func TestEnsure_givesTheOwnerOnlyTheDirectoriesOfTheArchive(t *testing.T) {
	parts.Need(t, "root")

	for theirs, want := range map[string]string{"elsewhere": "7 7 7 7 ", "app/shared/theirs": "0 7 7 0 "} {
		root := t.TempDir()
		contract.Files(theirs, "")(t, root)

		p, _ := serve(t, tarball(t, "own/deep/a", "shared/b"), params{"unpack": "true", "path": "/app", "owner": "7"})
		check(t, ensure(t, New(), root, p).Err)

		got := ""

		for _, dir := range []string{"/app", "/app/own", "/app/own/deep", "/app/shared"} {
			info, err := contract.Open(t, root).Stat(dir)
			check(t, err)

			got += fmt.Sprint(info.UID, " ")
		}

		if got != want {
			t.Errorf("with %s: the owners are %s", theirs, got)
		}
	}
}

func TestEnsure_replacesAHugeFileAtOnce(t *testing.T) {
	for unpack, file := range map[string]string{"true": "/app/a", "false": "/app"} {
		root := t.TempDir()
		p, _ := serve(t, tarball(t, "a"), params{"unpack": unpack, "path": "/app"})

		check(t, ensure(t, New(), root, p).Err)
		check(t, os.Truncate(root+file, 1<<40))

		if res := ensure(t, New(), root, p); res.Err != nil || !res.Changed {
			t.Errorf("%s: got %+v", file, res)
		}
	}
}

func TestChecksum_canBeCancelled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	if _, err := checksum(ctx, strings.NewReader("a")); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
