package state

import (
	"math"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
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

		if got := service.MinReadyTime(nil); got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}

func TestProofTime_followsTheLagThatTheAgentReports(t *testing.T) {
	tests := []struct {
		name   string
		status jailapi.JailStatus
		want   time.Duration
	}{
		{"a slower probe", jailapi.JailStatus{Ready: true, ProbeLagSeconds: 180}, 190 * time.Second},
		{"no reported lag", jailapi.JailStatus{Ready: true}, 43 * time.Second},
		{"never ready", jailapi.JailStatus{ProbeLagSeconds: 180}, 43 * time.Second},
		{"an absurd lag", jailapi.JailStatus{Ready: true, ProbeLagSeconds: math.MaxInt}, 24*time.Hour + 10*time.Second},
	}

	for _, tt := range tests {
		var service Service
		service.Document.Spec.Template.ReadinessProbe = &apijail.Probe{}

		var replica Jail
		replica.Observed.observe(&tt.status, 0)

		if got := service.MinReadyTime(&replica); got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}
