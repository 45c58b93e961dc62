package jail

import (
	"testing"
)

func TestNeedsNewRoot(t *testing.T) {
	volumes := []Volume{{Name: "data"}}

	for name, tt := range map[string]struct {
		next Spec
		want bool
	}{
		"an ordinary jail": {Spec{Volumes: volumes, User: "a"}, false},
		"a user":           {Spec{RecreateOnChange: true, Volumes: volumes, User: "a"}, true},
		"another volume":   {Spec{RecreateOnChange: true, Volumes: []Volume{{Name: "other"}}}, true},
		"a trial":          {Spec{RecreateOnChange: true, Volumes: volumes, UpdateTrial: &UpdateTrial{}}, false},
		"a backup":         {Spec{RecreateOnChange: true, Volumes: []Volume{{Name: "data", Backup: Backup{Every: "1h"}}}}, false},
	} {
		if got := NeedsNewRoot(&Spec{Volumes: volumes}, &tt.next); got != tt.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestImageVolumeName_keepsAReplicaApartFromAServiceWithItsName(t *testing.T) {
	of := func(service string) string {
		return Metadata{Name: "shop-db-2", Labels: map[string]string{ComponentLabel: service}}.ImageVolumeName("/data")
	}

	if of("db") == of("db-2") || !IsImageVolume("shop-db-2", of("db")) {
		t.Errorf("got %s and %s", of("db"), of("db-2"))
	}
}
