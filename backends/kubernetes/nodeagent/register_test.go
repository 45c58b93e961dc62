package nodeagent

import (
	"testing"

	"github.com/tlspu/keel/backends/kubernetes/nodeagent/update"
	"github.com/tlspu/keel/backends/nodeconfig"
)

type registration struct {
	update.Coordinator
	isDone bool
}

func (r *registration) Register() { r.isDone = true }

func TestNoteRollout_registersANodeThatIsNotSelected(t *testing.T) {
	var r registration

	a := agent{backend: &backend{coordinator: &r}}
	a.noteRollout(&nodeconfig.Config{Intent: nodeconfig.NotSelected})

	if !r.isDone {
		t.Error("the controller could not ask this node to probe another")
	}
}
