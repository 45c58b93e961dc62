package jail

import (
	"maps"
	"strings"
	"testing"
)

func TestReplica_sharesOnlySharedVolumes(t *testing.T) {
	service := Service{Metadata: Metadata{Name: "db"}}
	service.Spec.Template.Volumes = []Volume{{Name: "data"}, {Name: "common", Shared: true}}

	for index, want := range []string{"db-0-data", "db-1-data"} {
		if got := service.Replica(index).Spec.Volumes; got[0].Name != want || got[1].Name != "common" {
			t.Errorf("replica %d has %v", index, got)
		}
	}
}

func TestRetention_dropsNoRule(t *testing.T) {
	got := maps.Collect(Retention{Last: 1, Hourly: 2, Daily: 3, Weekly: 4, Monthly: 5}.Rules)
	if !maps.Equal(got, map[string]int{"last": 1, "hourly": 2, "daily": 3, "weekly": 4, "monthly": 5}) {
		t.Errorf("got %v", got)
	}
}

func TestService_hasNoTrialOnAVolumeThatReplicasShare(t *testing.T) {
	var service Service
	service.Spec.Template = Spec{UpdateTrial: &UpdateTrial{}, Volumes: []Volume{{Name: "data", Shared: true}}}

	for replicas, want := range map[int]bool{1: false, 2: true} {
		service.Spec.Replicas = replicas

		if err := service.Validate().Err(); strings.Contains(err.Error(), "cannot restore a shared volume") != want {
			t.Errorf("%d replicas: %v", replicas, err)
		}
	}
}

func TestImageVolumeName_isNeverShared(t *testing.T) {
	long := strings.Repeat("a", 40)
	names := map[string]bool{}

	for _, m := range []Metadata{
		{Name: long + "a"},
		{Name: long + "b"},
		{Name: "db-2", Labels: map[string]string{ComponentLabel: "db"}},
		{Name: "db-2", Labels: map[string]string{ComponentLabel: "db-2"}},
	} {
		for _, path := range []string{"/a/data", "/b/data"} {
			name := m.ImageVolumeName(path)
			if names[name] || IsImageVolume(long, name) || !IsImageVolume(m.Name, name) {
				t.Errorf("%s does not only belong to %s of %+v", name, path, m)
			}

			names[name] = true
		}
	}
}
