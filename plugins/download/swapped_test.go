package download

import (
	"context"
	"os"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
)

func TestEnsure_copiesNoSwappedFileForAHardLink(t *testing.T) {
	root := t.TempDir()
	contract.Files("opt/x/private", "secret")(t, root)

	p, _ := serve(t, tarball(t, "member", "other", "copy=>member"), params{"unpack": "true"})

	user := host.RecorderFunc(func(_ context.Context, c host.Change) error {
		if c.Path() != "/opt/x/other" {
			return nil
		}

		return os.Rename(root+"/opt/x/private", root+"/opt/x/member")
	})

	target := contract.Machine(t, root, nil).WithUndo(user).Target(handler.Spec{Handler: New(), Params: p})
	result := drift.Ensure(t.Context(), target, drift.Options{})

	if copied, _ := os.ReadFile(root + "/opt/x/copy"); result.Err == nil || copied != nil {
		t.Errorf("got %v, and the copy %q", result.Err, copied)
	}
}
