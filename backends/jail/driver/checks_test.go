package driver_test

import (
	"net"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

func TestCheckMount(t *testing.T) {
	const (
		source = "/volumes/db"
		target = "/jails/a/data/db"
	)

	tests := []struct {
		name      string
		mounts    [][2]string // source and target
		wantThere bool
		wantErr   bool
	}{
		{name: "beside another", mounts: [][2]string{{"/x", target + "2"}}},
		{name: "already mounted", mounts: [][2]string{{"/x", target}, {source, target}}, wantThere: true},
		{name: "covered by another", mounts: [][2]string{{source, target}, {"/x", target}}, wantErr: true},
		{name: "over another", mounts: [][2]string{{"/x", target + "/wal"}}, wantErr: true},
		{name: "in a volume of its own", mounts: [][2]string{{"/x", "/jails/a/data"}}},
		{name: "in a shared volume", mounts: [][2]string{{"/x", "/jails/a/data"}, {"/x", "/jails/b/x"}}, wantErr: true},
		{name: "in a tmpfs", mounts: [][2]string{{driver.Tmpfs, "/jails/a/data"}, {driver.Tmpfs, "/jails/b/x"}}},
	}
	for _, tt := range tests {
		var list []driver.Mounted
		for _, mount := range tt.mounts {
			list = append(list, driver.Mounted{Source: mount[0], Target: mount[1]})
		}

		there, err := driver.CheckMount(list, source, "/jails/a", target)
		if there != tt.wantThere || (err != nil) != tt.wantErr {
			t.Errorf("%s: got %t and %v", tt.name, there, err)
		}
	}
}

func TestCheckPort_findsAListenerOfTheHost(t *testing.T) {
	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()

	for _, address := range []string{"", "127.0.0.1"} {
		port := apijail.Port{HostIP: address, HostPort: listener.Addr().(*net.TCPAddr).Port}
		if driver.CheckPort(port) == nil {
			t.Errorf("%s counts as free", port)
		}
	}

	if err := driver.CheckPort(apijail.Port{HostIP: "127.0.0.1"}); err != nil {
		t.Errorf("a port of the kernel's choice: %v", err)
	}
}
