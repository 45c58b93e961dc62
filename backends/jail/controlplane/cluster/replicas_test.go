package cluster

import (
	"testing"

	"github.com/tlspu/keel/test/support/must"
)

func TestScale_isCheckedLikeADocument(t *testing.T) {
	s := deployedWithSecret(t, 1)
	contains(t, second(s.Services().Scale("web", -1)), "must be from 0")

	must.Get(s.Services().Delete("web"))

	if _, err := s.Services().Scale("web", 1); err == nil {
		t.Error("a service that is being deleted was scaled up")
	}
}

func TestReplicas_addedDuringAnUpdateAreOfTheGoodRevision(t *testing.T) {
	s := simulate(3)
	must.Get(s.Services().Apply(serviceDoc("web", 2, "v1")))
	s.run(30)

	must.Get(s.Services().Apply(serviceDoc("web", 4, "v2")))
	s.reconcile()
	contains(t, s.state.Jails["web-3"].Image.Ref, "v1")
	contains(t, s.state.Jails["web-4"].Image.Ref, "v2")

	s.run(120)
	contains(t, must.Get(s.Services().Get("web")).Converged, "true")
}

func TestWarning_ofAnUpdateWithoutRoomForASecondReplica(t *testing.T) {
	for nodes, want := range map[int]string{1: "[service web will be down", 2: "[]"} {
		s := simulate(nodes)
		doc, image := serviceDoc("web", 1, "v1")
		doc.Spec.Template.Resources.CPU = "10"
		must.Get(s.Services().Apply(doc, image))
		s.run(30)
		contains(t, []string{s.Services().Warning(doc, image)}, "[]")

		image.Ref = "v2"
		contains(t, []string{s.Services().Warning(doc, image)}, want)
	}
}
