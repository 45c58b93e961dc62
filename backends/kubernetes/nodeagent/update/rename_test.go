package update

import (
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/must"
)

// renaming returns a node on which "one" has updated /etc/one from "old" to "new", and "two" declares the same.
func renaming(t *testing.T) *pair {
	t.Parallel()

	n := newNode(t, "rollout: {}")
	n.Env.Handlers.Register("whole", file.New())
	n.spec = "type: whole, params: {path: /etc/one, content: old}, prune: true, rollout: {minReadySeconds: 0}"
	n.expect(v1alpha1.PhaseUpdated, "old")

	n.spec = strings.Replace(n.spec, "old", "new", 1)
	n.expect(v1alpha1.PhaseWaiting, "old")
	n.runUpdate()
	n.others = map[string]string{"two": n.spec}

	return &pair{node: n}
}

func TestRename_keepsTheUndo(t *testing.T) {
	for name, remove := range map[string]func(*pair){
		"forgotten": func(p *pair) {
			p.deleted = "one"
			p.manager.Advance(t.Context(), nil)
		},
		"pruned later": func(p *pair) {
			p.reportOn("two")
			p.manager.Select(t.Context(), nodeconfig.Tombstone(&inventory.List{Name: "one"}, true).Unrendered())
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := renaming(t)
			previous := p.reportOn("one").PreviousRevision

			remove(p)
			must.NoError(t, p.manager.host.RemoveInventory(t.Context(), "one"))
			p.runBatch(v1alpha1.SlotSpec{ID: 2, Revisions: []v1alpha1.SlotRevision{{NodeConfig: "two", Revision: p.reportOn("two").UpdateRevision}}, Rollback: true})

			content, _ := os.ReadFile(p.Env.Root + "/etc/one")
			if r := p.reportOn("two"); string(content) != "old" || r.Phase != v1alpha1.PhaseRolledBack || r.CurrentRevision != previous {
				t.Errorf("got %q with %+v", content, r)
			}

			if lists, err := p.manager.host.Inventories(); len(lists) > 0 || err != nil {
				t.Errorf("the old name has an inventory again: %v, %v", lists, err)
			}
		})
	}
}

func TestRename_isNotAssumed(t *testing.T) {
	edit := func(name string, change func(*state)) func(*pair) {
		return func(p *pair) {
			s := p.manager.store.stateOf(p.Desired(name))
			change(s)
			must.NoError(p.t, p.manager.store.save(t.Context(), s))
		}
	}

	for name, change := range map[string]func(*pair){
		"other content":       func(p *pair) { p.others["two"] = strings.Replace(p.spec, "new", "other", 1) },
		"suspended":           func(p *pair) { p.others["two"] += ", suspend: true" },
		"only audited":        func(p *pair) { p.others["two"] += ", mode: Audit" },
		"its own undo log":    edit("two", func(s *state) { s.SlotID = 7 }),
		"its own update":      edit("two", func(s *state) { s.Attempt = &attempt{} }),
		"its own failure":     edit("two", func(s *state) { s.LastFailed = true }),
		"no undo log":         edit("one", func(s *state) { s.SlotID = 0 }),
		"an undo in progress": edit("one", func(s *state) { s.Attempt = &attempt{} }),
	} {
		t.Run(name, func(t *testing.T) {
			p := renaming(t)
			change(p)
			p.manager.followRename(t.Context(), "one")

			if !p.manager.store.has("one") {
				t.Error("the undo log has moved")
			}
		})
	}
}

func TestPruning_followsTheSlotThroughAReboot(t *testing.T) {
	p := renaming(t)
	p.others = nil

	// This is what each new agent does.
	readTombstone := func() {
		lists, err := p.manager.host.Inventories()
		must.NoError(t, err)

		if p.tombstone != nil {
			lists[0].Owner.UID = p.tombstone.UID
		}

		lists[0].Owner.Rollout.Paused = true
		p.tombstone = nodeconfig.Tombstone(lists[0], true).Unrendered()
	}

	readTombstone()

	s := v1alpha1.SlotSpec{ID: 2, Revisions: []v1alpha1.SlotRevision{{NodeConfig: "one", Revision: p.reportOn("one").UpdateRevision}}, Disruption: v1alpha1.DisruptionReboot}
	if !p.runBatch(s) {
		t.Fatalf("the node did not reboot: %+v", p.reportOn("one"))
	}

	must.NoError(t, os.Remove(p.Env.Root+"/run/keel/rollback-heartbeat"))

	_, err := p.manager.store.watchdog("one").Check(t.Context())
	must.NoError(t, err)

	readTombstone()
	p.runBatch(v1alpha1.SlotSpec{})
	p.expect(v1alpha1.PhaseUpdated, "old")
}
