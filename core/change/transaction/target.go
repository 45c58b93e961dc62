package transaction

import (
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/drift"
)

// Documented is implemented by a target that can describe its document, such as a NodeConfig, for the history.
type Documented interface {
	// Document returns a new value on each call. The caller sets the Name.
	Document() *history.Document
}

// DocumentOf returns the history document of a target, named after the target's ID. If the target does not implement
// Documented, only the name is set.
func DocumentOf(target drift.Target) *history.Document {
	d := new(history.Document)
	if documented, ok := target.(Documented); ok {
		d = documented.Document()
	}

	d.Name = target.ID()

	return d
}
