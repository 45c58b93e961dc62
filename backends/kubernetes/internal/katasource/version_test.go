package katasource

import "testing"

func TestCheckVersion(t *testing.T) {
	const (
		oldTable = "[plugins.\"io.containerd.grpc.v1.cri\".containerd.runtimes.kata]\n"
		newTable = "[plugins.\"io.containerd.cri.v1.runtime\".containerd.runtimes.kata]\n"
	)

	tests := []struct {
		content string
		for1    bool
		for2    bool
	}{
		{content: "version = 2\n" + oldTable, for1: true},
		{content: oldTable, for1: true},
		{content: "version = 2\n", for1: true},
		{content: oldTable + newTable, for1: true},
		{content: "version = 3\n" + newTable, for2: true},
		{content: newTable, for2: true},
		{content: "version = 3\n" + oldTable},
		{content: "[debug]\nlevel = 'info'\n", for1: true, for2: true},
	}

	for _, test := range tests {
		for containerd, want := range []bool{true, test.for1, test.for2} {
			if err := CheckVersion([]byte(test.content), containerd); (err == nil) != want {
				t.Errorf("%q for containerd %d: %v", test.content, containerd, err)
			}
		}
	}
}
