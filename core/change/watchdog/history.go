package watchdog

import (
	"context"
	"strings"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/host"
)

// The watchdog records its work in the history, but a rollback must never depend on the history. So this file ignores
// all errors.

// settle writes the rollback result r to the history, for all changes that these watchdogs
// supervised.
func (g group) settle(ctx context.Context, r Result) {
	for _, w := range g {
		_ = history.Open(w.tree).Settle(ctx, w.name, r.InHistory(), r.Cause, strings.Join(r.Problems, "; "))
	}
}

// release records in the history that these watchdogs will no longer roll back the changes that
// they supervised.
func (g group) release(ctx context.Context) {
	for _, w := range g {
		_ = history.Open(w.tree).Settle(ctx, w.name, "", "", "")
	}
}

// An entry is the history entry that records the changes made by a rollback.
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

// markUndone records in the history that an update was undone after its commit.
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
