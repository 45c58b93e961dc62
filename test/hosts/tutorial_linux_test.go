package hosts

import (
	"testing"

	"github.com/tlspu/keel/test/doctest"
)

func TestTutorial(t *testing.T) {
	h := bootHost(t)
	page := doctest.Page(t, "docs/tutorials/server.md")

	page.Check(t, h.must("cd /root\n"+page.Script()))
	h.expectAdministrator()
}
