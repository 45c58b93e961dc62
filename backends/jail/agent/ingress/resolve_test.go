package ingress

import (
	"net/netip"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

func TestResolve_followsTheNewPortOnlyOfAnApplication(t *testing.T) {
	declared := []apijail.Route{{Backend: apijail.Backend{Service: "web", Port: 80}}}

	for application, want := range map[string]uint16{"shop": 81, "": 0} {
		web := clusterapi.Endpoints{VIP: netip.MustParseAddrPort("10.79.0.2:81"), Access: apijail.Access{Application: application}}

		routes, _ := new(Controller).resolve(declared, map[string]clusterapi.Endpoints{"web": web})
		if got := routes[0].VIP.Port(); got != want {
			t.Errorf("%q: got port %d, want %d", application, got, want)
		}
	}
}
