package watchdog

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/must"
)

// changeFor changes a file in the transaction, on behalf of a document.
func (f *fixture) changeFor(d history.Document, name string) {
	log := f.tx.Log()
	described := host.RecorderFunc(func(ctx context.Context, c host.Change) error {
		c.Document = d.Name
		c.Source, _ = json.Marshal(d)

		return log.Record(ctx, c)
	})

	must.NoError(f.t, f.tx.tree.Preserve(f.t.Context(), described, host.Follow, name))
	f.write(name, "new")
	must.NoError(f.t, log.Seal(f.t.Context()))
}

func TestRevert_learnsOfSecretsFromItsLog(t *testing.T) {
	for _, sensitive := range []bool{false, true} {
		f := newFixture(t)
		f.begin(Update{})

		f.changeFor(history.Document{Name: "a", Sensitive: sensitive, Redacted: sensitive}, "/etc/a")
		f.changeFor(history.Document{Name: "b"}, "/etc/b")
		f.record(host.UndoRecord{Command: []string{"false"}})
		f.write("/etc/a", "by hand")

		if problems := f.rollBack(); strings.Contains(problems, "swordfish") == sensitive {
			t.Errorf("sensitive: %t; got %s", sensitive, problems)
		}

		if d := history.Open(f.tx.tree).Latest()["a"]; d.Sensitive != sensitive || d.Redacted != sensitive {
			t.Errorf("sensitive: %t; the history has %+v", sensitive, d.Document)
		}

		if r := f.tx.Result(); r.InHistory() != history.PartlyUndone || !strings.Contains(r.String(), "incomplete") {
			t.Errorf("it reports: %s", r)
		}
	}
}
