package state

import (
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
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

		if got := service.ProofTime(nil); got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}

// A version that hangs must fail its probe before the update goes on.
func TestProofTime_allowsForACPULimitOnFreeBSD(t *testing.T) {
	tests := []struct {
		platform string
		cpu      apijail.CPU
		want     time.Duration
	}{
		{"freebsd/amd64", "0.2", 133 * time.Second},
		{"freebsd/arm64", "2", 133 * time.Second},
		{"freebsd/amd64", "", 43 * time.Second},
		{"linux/amd64", "0.2", 43 * time.Second},
	}

	for _, tt := range tests {
		template := apijail.Template{ReadinessProbe: &apijail.Probe{}}
		template.Resources.CPU = tt.cpu

		var service Service
		service.Document.Spec = apijail.ServiceSpec{MinReadySeconds: new(10), Template: template}

		node := &Node{Report: &clusterapi.Report{Platform: tt.platform}}

		if got := service.ProofTime(node); got != tt.want {
			t.Errorf("%s with cpu %q: got %s, want %s", tt.platform, tt.cpu, got, tt.want)
		}
	}
}
