package manager_test

import (
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestImage_staysWhileAJailUsesIt(t *testing.T) {
	b := openState(t, t.TempDir())
	ref := b.pullImage()
	b.up("web", func(s *apijail.Spec) { s.Image = ref })

	b.says(b.manager.RemoveImage(t.Context(), ref), "is in use")

	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.settle()
	b.do(b.manager.RemoveImage(t.Context(), ref))
}
