package user

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/parts"
)

func TestEnsure_letsUseraddCreateNoHomeThatAUserCanRedirect(t *testing.T) {
	parts.Need(t, "root")

	root := t.TempDir()
	prepared("home/bob/existing/.profile", "")(t, root)

	changed, err := Handler{}.Ensure(t.Context(), contract.Call(t, root, fake{root: root}, with("eve", "home", "/home/bob/new")))
	if changed || !strings.Contains(fmt.Sprint(err), "cannot safely use /home/bob/new") {
		t.Errorf("a new home: got %t, %v", changed, err)
	}

	call := contract.Call(t, root, fake{root: root}, with("eve", "home", "/home/bob/existing"))

	preview, err := Handler{}.Preview(t.Context(), call.Request)
	if err != nil || !slices.Contains(preview.Commands[0], "-M") {
		t.Errorf("an existing home: got %q, %v", preview.Commands, err)
	}
}
