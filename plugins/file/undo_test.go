package file

import (
	"errors"
	"os"
	"testing"

	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
)

func TestLine_rollbackOfACreatedFile(t *testing.T) {
	for _, later := range []string{"", "theirs\n"} {
		root := t.TempDir()
		records, _ := contract.Recorded(t, root, nil, handler.Spec{Handler: NewLine(), Params: map[string]string{"path": "/shared", "line": "ours", "create": "true"}})
		contract.Files("shared", "ours\n"+later)(t, root)

		plan := revert.New(t.Context(), revert.Options{Tree: contract.Open(t, root), Mode: revert.Rollback}, records)
		if err := errors.Join(plan.Apply(t.Context(), nil)...); err != nil {
			t.Fatal(err)
		}

		if got, err := os.ReadFile(root + "/shared"); string(got) != later || (err == nil) != (later != "") {
			t.Errorf("got %q, %v, want %q", got, err, later)
		}
	}
}

func TestLine_createsAPrivateFileForASecret(t *testing.T) {
	root := t.TempDir()
	contract.Recorded(t, root, nil, handler.Spec{Handler: NewLine(), Sensitive: true, Params: map[string]string{"path": "/env", "match": "^KEY=", "line": "KEY=x", "create": "true"}})
	if info, err := os.Stat(root + "/env"); err != nil || info.Mode() != 0o600 {
		t.Errorf("got %v, %v", info, err)
	}
}
