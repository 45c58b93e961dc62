package scheduler

import (
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

func TestMisfit(t *testing.T) {
	for _, tt := range []struct {
		want string
		edit func(stage, *state.Jail)
	}{
		{"", func(stage, *state.Jail) {}},
		{"wrong platform", func(_ stage, j *state.Jail) { j.Image.Platform = "other" }},
		{"image not imported", func(_ stage, j *state.Jail) { j.Image.Local = "base/app" }},
		{"address outside the node's subnet", func(_ stage, j *state.Jail) { j.Document.Spec.Network.Address = "10.0.0.9/24" }},
		{"host port in use", func(s stage, _ *state.Jail) { s.run(s.jail("other", withPort80), s.b) }},
		{"host port in use", func(s stage, j *state.Jail) {
			s.b.Report.Jails["local"] = clusterapi.JailState{Ports: j.Document.Spec.Ports}
		}},
		{"its volume is on a", func(s stage, j *state.Jail) {
			s.run(s.jail("other", func(spec *apijail.Spec) { spec.Volumes = []apijail.Volume{{Name: "old", Group: "g"}} }), s.a)
			j.Document.Spec.Volumes = []apijail.Volume{{Name: "new", Group: "g"}}
		}},
	} {
		s := newStage(t)
		jail := s.jail("web", withPort80)
		tt.edit(s, jail)

		if got := Misfit(s.State, s.b, jail); got != tt.want {
			t.Errorf("got %q, want %q", got, tt.want)
		}
	}
}
