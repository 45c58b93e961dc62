package user

import (
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/contract"
)

func TestGroup_aPrimaryGroupCannotGo(t *testing.T) {
	root := t.TempDir()
	contract.Files("etc/passwd", "ann:x:1000:50::/home/ann:/bin/sh\n", "etc/group", "staff:x:50:\nweb:x:60:ann\n")(t, root)

	for name, isRefused := range map[string]bool{"staff": true, "web": false} {
		request := contract.Call(t, root, nil, map[string]string{"name": name, "ensure": "absent"}).Request

		declared, observed, err := Group{}.Observe(t.Context(), request)
		if refusal := drift.Compare(declared, observed).Refusal(); err != nil || (refusal != nil) != isRefused {
			t.Errorf("%s: got %v, %v", name, refusal, err)
		}
	}
}
