package jail

import (
	"net"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

func TestCheckHostPath_exemptsOnlyTheAgentsOwnJail(t *testing.T) {
	for i, m := range []apijail.Metadata{{Name: "ingress"}, {Name: "web"}, {Name: "ingress", Labels: map[string]string{clusterapi.ClusterLabel: "x"}}} {
		if err := new(Permissions).checkHostPath(&apijail.Jail{Metadata: m}, "/etc"); (err == nil) != (i == 0) {
			t.Errorf("%v: %v", m, err)
		}
	}
}

func TestCheckPorts_findsAListenerOnOneAddress(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	o := Options{Driver: driver.Driver{OS: "linux"}}
	if o.checkPorts([]apijail.Port{{HostPort: l.Addr().(*net.TCPAddr).Port}}) == nil {
		t.Error("the port counts as free")
	}
}
