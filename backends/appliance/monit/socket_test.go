package monit

import (
	"strings"
	"testing"
)

// Whoever can use the socket can stop any service.
func TestRenderChecks_opensTheSocketToRootAlone(t *testing.T) {
	for _, configured := range []bool{false, true} {
		text, err := Settings{Cycle: 60, hasHTTPD: configured}.RenderChecks(nil, nil)
		if err != nil || strings.Contains(text, "unixsocket /run/monit.sock uid root gid root permission 0600") == configured {
			t.Errorf("the host has its own = %t: got %v and\n%s", configured, err, text)
		}
	}
}
