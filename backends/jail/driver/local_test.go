package driver

import (
	"fmt"
	"net/netip"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestRelaysOf_listenOnlyWhereAsked(t *testing.T) {
	for hostIP, want := range map[string]string{
		"":          "[tcp4 127.0.0.1:80 tcp6 [::]:80]",
		"0.0.0.0":   "[tcp4 127.0.0.1:80]",
		"127.0.0.1": "[tcp4 127.0.0.1:80]",
		"::1":       "[tcp6 [::1]:80]",
		"10.77.0.1": "[]",
	} {
		var got []any
		for _, relay := range RelaysOf(apijail.Port{HostIP: hostIP, HostPort: 80}, netip.Addr{}) {
			got = append(got, relay.Network(), relay.Listen)
		}

		if fmt.Sprint(got) != want {
			t.Errorf("%q: got %v, want %s", hostIP, got, want)
		}
	}
}
