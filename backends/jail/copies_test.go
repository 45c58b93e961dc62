package jail

import (
	"context"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestTemporaryCopy_getsNeitherTheLiveDirectoryNorAResolver(t *testing.T) {
	options, original := withDatabase(t)
	options.Driver.Maintain = func(context.Context) error { return nil }
	original.Spec.Spec.Volumes = []apijail.Volume{{Name: "data", MountPath: "/data", HostPath: "/srv", Managed: true}}

	copied := &target{Options: options, rec: temporaryCopy(original)}
	if v := copied.rec.Spec.Spec.Volumes[0]; v.HostPath != "" || v.ReadOnly {
		t.Errorf("it mounts %v", v)
	}

	if dns, err := copied.dns(); dns.Resolver != nil || err != nil {
		t.Errorf("it has the resolver %v, %v", dns.Resolver, err)
	}
}

func TestTemporaryCopy_writesNothingOfTheOriginal(t *testing.T) {
	_, original := withDatabase(t)
	original.Spec.Spec.Devices = []apijail.Device{{HostPath: "/dev/sda"}}
	original.Spec.Spec.Volumes = []apijail.Volume{{Name: "data"}, {HostPath: "/srv"}}

	copied := temporaryCopy(original).Spec.Spec
	if len(copied.Devices) > 0 || copied.Volumes[0].Name == "data" || !copied.Volumes[1].ReadOnly {
		t.Errorf("the copy has %+v", copied)
	}

	if got := original.Spec.Spec.Volumes[0].Name; got != "data" {
		t.Errorf("the original has the volume %s", got)
	}

	if apijail.CheckName(copyPrefix+"a") == nil {
		t.Error("a volume could be taken for a copy, and be removed")
	}
}
