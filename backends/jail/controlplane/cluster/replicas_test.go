package cluster

import (
	"testing"
)

func TestScale_isCheckedLikeADocument(t *testing.T) {
	s := deployedWithSecret(t, 1)
	contains(t, second(s.Services().Scale("web", -1)), "must be from 0")

	must(s.Services().Delete("web"))

	if _, err := s.Services().Scale("web", 1); err == nil {
		t.Error("a service that is being deleted was scaled up")
	}
}
