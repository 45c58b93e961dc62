package workload

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/image"
)

func TestWithImageVolumes(t *testing.T) {
	img := &image.Image{Volumes: []string{"/app", "/app/cache", "/data", "/data/inner", "/dev/x", "/tmp"}}

	declared := &apijail.Jail{APIVersion: apijail.APIVersion, Kind: apijail.Kind}
	declared.Metadata.Name = strings.Repeat("a", 50)
	declared.Spec = apijail.Spec{
		Image:   "app",
		Volumes: []apijail.Volume{{Name: "data", MountPath: "/data"}, {Name: "uploads", MountPath: "/app/uploads"}},
		Tmpfs:   []apijail.Tmpfs{{MountPath: "/tmp"}},
	}

	if WithImageVolumes(declared, img) != declared {
		t.Error("volumes were added unasked")
	}

	declared.Spec.ImageVolumes = true
	extended := WithImageVolumes(WithImageVolumes(declared, img), img)

	want := []string{"/data", "/app", "/app/uploads", "/app/cache"}
	if diff := cmp.Diff(want, VolumePaths(extended.Spec.Volumes)); diff != "" || len(declared.Spec.Volumes) != 2 {
		t.Errorf("declared: %v; extended:\n%s", declared.Spec.Volumes, diff)
	}
}

func TestReadinessProbe_adjustsTheImages(t *testing.T) {
	w := Workload{
		Spec:  &apijail.Spec{ReadinessProbe: &apijail.Probe{Schedule: apijail.DockerSchedule, PeriodSeconds: 2}},
		Image: &image.Image{},
	}

	if probe := w.ReadinessProbe(); probe != nil {
		t.Errorf("without a HEALTHCHECK: %+v", probe)
	}

	w.Image.Healthcheck = &image.Healthcheck{Command: []string{"check"}, IntervalSeconds: 30, StartPeriodSeconds: 9}

	want := w.Image.Healthcheck.Probe()
	want.PeriodSeconds = 2

	if diff := cmp.Diff(want, w.ReadinessProbe()); diff != "" {
		t.Error(diff)
	}
}
