package transaction

import (
	"context"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/drift"
)

// Documented is implemented by a target that can describe its document, such as a NodeConfig, for the history.
type Documented interface {
	// Document returns a new value each time. Its Name is set by the caller.
	Document() *history.Document
}

// DocumentOf returns the document of a target.
func DocumentOf(target drift.Target) *history.Document {
	d := new(history.Document)
	if documented, ok := target.(Documented); ok {
		d = documented.Document()
	}

	d.Name = target.ID()

	return d
}

// WithDocument makes a target Documented. describe is called only if something is about to change.
func WithDocument(target drift.Planner, describe func() *history.Document) drift.Planner {
	return documented{Planner: target, describe: describe}
}

// WithPlainDocument is WithDocument for a document without health checks, which then need not be looked for.
func WithPlainDocument(target drift.Planner, describe func() *history.Document) drift.Planner {
	return documented{Planner: target, isPlain: true, describe: describe}
}

type documented struct {
	drift.Planner
	isPlain  bool
	describe func() *history.Document
}

func (d documented) Document() *history.Document { return d.describe() }

func (d documented) Forget() { drift.Forget(d.Planner) }

func (d documented) Texts(ctx context.Context) drift.Texts { return drift.TextsOf(ctx, d.Planner) }

func (d documented) Bookkeeping(ctx context.Context) func(context.Context) error {
	if keeper, ok := d.Planner.(drift.Bookkeeper); ok {
		return keeper.Bookkeeping(ctx)
	}

	return nil
}
