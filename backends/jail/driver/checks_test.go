package driver_test

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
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
		var list []storage.Mount
		for _, mount := range tt.mounts {
			list = append(list, storage.Mount{Source: mount[0], Target: mount[1]})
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

func TestNamesBelow_leavesOutForeignDatasets(t *testing.T) {
	all := map[string]driver.Dataset{"p/jails/a": {}, "p/jails/a/theirs": {}, "p/volumes/b": {}, "tank": {}}
	if got := driver.NamesBelow(all, "p/jails/"); !slices.Equal(got, []string{"a"}) {
		t.Errorf("got %v", got)
	}
}

func TestBridge_losesOnlyUnusedAddressesOfKeel(t *testing.T) {
	prefix := netip.MustParsePrefix

	network := driver.Net{
		Bridges: map[string][]netip.Prefix{"keel0": {prefix("10.0.0.1/24"), prefix("10.0.1.1/24"), prefix("10.0.2.9/24")}},
		Links:   map[string]driver.Link{"a": {Bridge: "keel0", Address: prefix("10.0.0.2/24")}},
	}
	if got := fmt.Sprint(network.UnusedGateways("keel0")); got != "[10.0.1.1/24]" {
		t.Errorf("unused gateways: %s", got)
	}

	cluster := driver.Cluster{Services: prefix("10.1.0.0/16"), VIPs: []netip.Addr{netip.MustParseAddr("10.1.0.1")}}
	aliases := []netip.Prefix{prefix("10.1.0.1/32"), prefix("10.1.0.2/32"), prefix("10.1.0.3/24"), prefix("192.0.2.1/32")}

	if got := fmt.Sprint(cluster.AliasChanges(aliases)); got != "[] [10.1.0.2/32]" {
		t.Errorf("added and removed aliases: %s", got)
	}
}

func TestTmpfsOptions(t *testing.T) {
	if got := driver.TmpfsOptions(apijail.Tmpfs{Mode: "0700", Size: "1K"}); got != "mode=0700,size=1024" {
		t.Errorf("got %s", got)
	}
}
