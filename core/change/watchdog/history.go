package watchdog

import (
	"context"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/host"
)

// The watchdog tells the history what it does, but never depends on it: all errors here are ignored.

// settle marks the changes that a rollback has reverted.
func (g group) settle(ctx context.Context, r Result) {
	for _, w := range g {
		_ = history.Open(w.tree).Settle(ctx, w.name, r.InHistory(), r.Cause)
	}
}

// release marks the changes as no longer watched.
func (g group) release(ctx context.Context) {
	for _, w := range g {
		_ = history.Open(w.tree).Settle(ctx, w.name, "", "")
	}
}

// An entry records the changes of a rollback.
type entry struct {
	store     *history.Store
	writer    *history.Writer
	documents []*history.Document
}

func (r *reverter) newEntry(documents []*history.Document) entry {
	store := history.Open(r.tree)
	e := history.Entry{Time: r.now(), User: "root", Command: "keel rollback-watchdog", Live: true}

	if len(documents) > 0 {
		e.Undoes = store.Latest()[documents[0].Name].Number
	}

	return entry{store: store, writer: store.Write(e), documents: documents}
}

// Record implements host.Recorder.
func (e entry) Record(ctx context.Context, c host.Change) error {
	_ = e.writer.Record(ctx, c)
	return nil
}

// markUndone marks a committed update as undone.
func (e entry) markUndone(ctx context.Context, r Result) {
	result := history.Undone
	if len(r.Problems) > 0 {
		result = history.PartlyUndone
	}

	for _, d := range e.documents {
		_ = e.store.SetResults(ctx, map[history.Part]history.Result{{Number: e.writer.Undoes, Document: d.Name}: result})
	}
}

func (e entry) close(ctx context.Context) {
	var undone []*history.Document

	for _, d := range e.documents {
		undone = append(undone, &history.Document{
			Name:      d.Name,
			Sensitive: d.Sensitive,
			Redacted:  d.Redacted,
			Units:     d.Units,
			Result:    history.Applied,
		})
	}

	_ = e.writer.Close(context.WithoutCancel(ctx), undone...)
}
