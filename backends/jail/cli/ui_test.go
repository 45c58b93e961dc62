package cli

import (
	"slices"
	"testing"

	"github.com/tlspu/keel/api/jailapi"
)

func TestRemedyFlags_overrideTheClusterOfTheEnvironment(t *testing.T) {
	t.Setenv("KEEL_CONTEXT", "operator.json")

	s := uiSettings{Client: defaultClient()}

	if got, want := s.remedyFlags(), []string{"--socket", jailapi.Socket}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
