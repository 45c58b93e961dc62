package state

import (
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestProofTime(t *testing.T) {
	tests := []struct {
		name     string
		minReady int
		template apijail.Template
		want     time.Duration
	}{
		{"no probe", 10, apijail.Template{}, 15 * time.Second},
		{"a fast probe", 10, apijail.Template{ReadinessProbe: &apijail.Probe{PeriodSeconds: 1}}, 16 * time.Second},
		{"a default readiness probe", 10, apijail.Template{ReadinessProbe: &apijail.Probe{}}, 43 * time.Second},
		{"a default liveness probe", 10, apijail.Template{LivenessProbe: &apijail.Probe{}}, 43 * time.Second},
		{"no proof is wanted", 0, apijail.Template{ReadinessProbe: &apijail.Probe{}}, 0},
	}

	for _, tt := range tests {
		var service Service
		service.Document.Spec = apijail.ServiceSpec{MinReadySeconds: &tt.minReady, Template: tt.template}

		if got := service.ProofTime(); got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}
