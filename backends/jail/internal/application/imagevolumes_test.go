package application

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestDeclareImageVolumes_areFoundAgain(t *testing.T) {
	service := &apijail.Service{Metadata: apijail.Metadata{Name: "db"}}
	service.Spec.Template = *jail("db", "image: app, volumes: [{name: data, mountPath: /data}]").Spec

	o := Of(service)
	o.DeclareImageVolumes([]string{"/data", "/cache"})

	if diff := cmp.Diff([]string{"/cache"}, o.ImageVolumes()); diff != "" {
		t.Fatal(diff)
	}

	for _, v := range service.Replica(1).Spec.Volumes {
		if IsImageVolume("db-1", v.Name) != (v.MountPath == "/cache") || IsImageVolume("db-0", v.Name) {
			t.Errorf("%s has the wrong owner", v)
		}
	}
}

func TestIsImageVolume_claimsNoSimilarName(t *testing.T) {
	for name, want := range map[string]bool{
		"db-0-image-0123ab":      true,
		"my-db-0-image-0123ab":   false,
		"db-0-image-0123ab-copy": false,
		"db-0-image-upload":      false,
		"db-0-image-0123":        false,
	} {
		if got := IsImageVolume("db-0", name); got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

func TestDeclareImageVolumes_keepsTheVolumeOfASingleHost(t *testing.T) {
	name := apijail.ImageVolumeName("db", "/data")
	service := &apijail.Service{Metadata: apijail.Metadata{Name: "db"}}
	service.Spec.Template.Volumes = []apijail.Volume{{Name: name, MountPath: "/data", Shared: true}}

	Of(service).DeclareImageVolumes([]string{"/data"})

	if got := service.Replica(0).Spec.Volumes[0].Name; got != name {
		t.Errorf("got %s, want %s", got, name)
	}
}

func TestWithImageVolumes(t *testing.T) {
	paths := []string{"/app", "/app/cache", "/data", "/data/inner", "/dev/x", "/tmp"}

	declared := &apijail.Jail{APIVersion: apijail.APIVersion, Kind: apijail.Kind}
	declared.Metadata.Name = strings.Repeat("a", 50)
	declared.Spec = apijail.Spec{
		Image:   "app",
		Volumes: []apijail.Volume{{Name: "data", MountPath: "/data"}, {Name: "uploads", MountPath: "/app/uploads"}},
		Tmpfs:   []apijail.Tmpfs{{MountPath: "/tmp"}},
	}

	if WithImageVolumes(declared, paths) != declared {
		t.Error("volumes were added unasked")
	}

	declared.Spec.ImageVolumes = true
	extended := WithImageVolumes(WithImageVolumes(declared, paths), paths)

	want := []string{"/data", "/app", "/app/uploads", "/app/cache"}
	if diff := cmp.Diff(want, apijail.VolumePaths(extended.Spec.Volumes)); diff != "" || len(declared.Spec.Volumes) != 2 {
		t.Errorf("declared: %v; extended:\n%s", declared.Spec.Volumes, diff)
	}
}

func TestNewPlan_keepsTheImageVolumesOfAServiceThatBecomesAJail(t *testing.T) {
	successor := jail("db", "image: app")

	service := &apijail.Service{Metadata: successor.Metadata, Spec: apijail.ServiceSpec{Template: *successor.Spec}}
	old := Of(service)
	old.DeclareImageVolumes([]string{"/data"})

	for spec, isRefused := range map[string]bool{
		"image: app": true,
		"image: app, volumes: [{mountPath: /data, name: " + service.Replica(0).Spec.Volumes[0].Name + "}]": false,
	} {
		request := Request{Objects: Objects{jail("db", spec)}, Application: old.Application(), Declared: []string{"db"}, Selected: []string{"db"}}

		if _, err := NewPlan(request, Objects{old}); (err != nil) != isRefused {
			t.Errorf("%s: got %v", spec, err)
		}
	}
}
