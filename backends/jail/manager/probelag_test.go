package manager

import (
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/image"
)

func TestProbeLag_includesTheHealthcheckOfTheImage(t *testing.T) {
	check := &image.Healthcheck{Command: []string{"check"}, IntervalSeconds: 30, TimeoutSeconds: 30, Retries: 3}

	web := &target{Options: &Options{}}
	web.rec.Spec = &apijail.Jail{}
	web.rec.Image = &image.Image{}
	web.rec.Image.Healthcheck = check

	if got := web.probeLagSeconds(); got != 180 {
		t.Errorf("got %d, want 180", got)
	}
}
