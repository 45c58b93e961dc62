package update

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/must"
)

func TestUndo_keepsWhatItRemovesFromAControlPlane(t *testing.T) {
	member := &v1alpha1.Observation{ControlPlane: map[string]v1alpha1.Outcome{"API server": v1alpha1.OutcomePassed}}

	for name, tt := range map[string]struct {
		observation *v1alpha1.Observation
		want        string
	}{
		"control plane": {member, "new"},
		"unknown":       {nil, "new"},
		"worker":        {&v1alpha1.Observation{}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t, v1alpha1.PurposeCanary, v1alpha1.DisruptionNone)
			p.before.Observation = tt.observation
			p.runBatch(p.both)

			undo := p.both.For("two")
			undo.Rollback = true

			p.runBatch(undo)
			p.expectBoth("Updated:new RolledBack:")

			kept := filepath.Join(p.Env.Root, v1alpha1.UndoneDir, "two", undo.Revisions[0].Revision, "etc/two")
			if got, _ := os.ReadFile(kept); string(got) != tt.want {
				t.Fatalf("the copy has %q, want %q", got, tt.want)
			}

			if tt.want != "" && must.Get(os.Stat(kept)).Mode().Perm() != 0o600 {
				t.Error("other users can read the copy")
			}
		})
	}
}

func TestUndo_changesNothingIfItCannotKeepACopy(t *testing.T) {
	p := newPair(t, v1alpha1.PurposeCanary, v1alpha1.DisruptionNone)
	p.runBatch(p.both)
	must.NoError(t, os.WriteFile(p.Env.Root+v1alpha1.UndoneDir, nil, 0o600))

	undo := p.both.For("two")
	undo.Rollback = true

	p.runBatch(undo)
	p.expectBoth("Updated:new Failed:new")
}
