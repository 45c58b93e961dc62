package image

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "github.com/google/go-containerregistry/pkg/v1"
)

func TestNewHealthcheck(t *testing.T) {
	tests := []struct {
		name   string
		config *v1.HealthConfig
		want   *Healthcheck
	}{
		{name: "missing"},
		{name: "switched off", config: &v1.HealthConfig{Test: []string{"NONE"}}},
		{name: "without a command", config: &v1.HealthConfig{Test: []string{"CMD", ""}}},
		{
			name:   "defaults",
			config: &v1.HealthConfig{Test: []string{"CMD", "check", "-q"}},
			want:   &Healthcheck{Command: []string{"check", "-q"}, IntervalSeconds: 30, TimeoutSeconds: 30, Retries: 3},
		},
		{
			name: "a script with odd values",
			config: &v1.HealthConfig{
				Test:     []string{"CMD-SHELL", "a || b"},
				Interval: -time.Second,
				Timeout:  1500 * time.Millisecond,
				Retries:  -1,
			},
			want: &Healthcheck{Command: []string{"/bin/sh", "-c", "a || b"}, IntervalSeconds: 1, TimeoutSeconds: 2, Retries: 1},
		},
	}

	for _, tt := range tests {
		if diff := cmp.Diff(tt.want, newHealthcheck(tt.config, 0)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
	}
}
