package jail

import (
	"net"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

func TestCheckPorts_findsAListenerOnOneAddress(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	o := Options{Driver: driver.Driver{CheckPort: driver.CheckPort}}
	if o.checkPorts([]apijail.Port{{HostPort: l.Addr().(*net.TCPAddr).Port}}) == nil {
		t.Error("the port counts as free")
	}
}
