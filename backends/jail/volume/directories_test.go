package volume_test

import (
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/volume"
)

func TestCheckSource(t *testing.T) {
	datasets := map[string]driver.Dataset{"plain": {}, "adopted": {HostPath: "/srv/a"}}

	tests := []struct {
		dataset  string
		hostPath string
		wantErr  bool
	}{
		{"plain", "", false},
		{"plain", "/srv/a", true},
		{"adopted", "/srv/a", false},
		{"adopted", "/srv/b", true},
		{"adopted", "", true},
		{"missing", "/srv/a", false},
	}

	for _, tt := range tests {
		err := volume.CheckSource(apijail.Volume{HostPath: tt.hostPath, Managed: true}, tt.dataset, datasets)
		if (err != nil) != tt.wantErr {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}

func TestCheckDirectories(t *testing.T) {
	data := apijail.Volume{Name: "data", HostPath: "/srv/app/data", Managed: true}

	tests := []struct {
		other   apijail.Volume
		trial   *apijail.UpdateTrial
		wantErr bool
	}{
		{data, nil, false},
		{apijail.Volume{Name: "data"}, nil, true},
		{apijail.Volume{HostPath: "/srv/app"}, nil, false},
		{apijail.Volume{HostPath: "/srv/app"}, &apijail.UpdateTrial{}, true},
		{apijail.Volume{HostPath: "/srv/app/data/files"}, &apijail.UpdateTrial{}, true},
		{apijail.Volume{HostPath: "/srv/app/data2"}, &apijail.UpdateTrial{}, false},
		{apijail.Volume{Name: "other"}, &apijail.UpdateTrial{}, false},
	}

	for _, tt := range tests {
		one := &apijail.Jail{Spec: apijail.Spec{Volumes: []apijail.Volume{data}, UpdateTrial: tt.trial}}
		other := &apijail.Jail{Spec: apijail.Spec{Volumes: []apijail.Volume{tt.other}}}

		for _, err := range []error{volume.CheckDirectories(one, other), volume.CheckDirectories(other, one)} {
			if (err != nil) != tt.wantErr {
				t.Errorf("%+v: %v", tt, err)
			}
		}
	}
}
