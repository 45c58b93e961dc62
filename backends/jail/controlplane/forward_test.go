package controlplane

import (
	"testing"

	"github.com/tlspu/keel/api/jailapi"
)

func TestNodeError_isNeitherSuccessNorStandby(t *testing.T) {
	for status, want := range map[jailapi.Reason]jailapi.Reason{400: 400, 404: 404, 202: 502, 503: 502} {
		if got := jailapi.ReasonOf(nodeError("a", status.Errorf("no"))); got != want {
			t.Errorf("%d: got %d, want %d", status, got, want)
		}
	}
}
