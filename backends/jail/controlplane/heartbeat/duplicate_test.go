package heartbeat

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

func TestCheckSender(t *testing.T) {
	senders := map[rune]string{'o': "192.0.2.1:1", 'p': "192.0.2.1:2", 'c': "192.0.2.2:1", 'n': "192.0.2.3:1"}
	persists := func(sender string) string { return strings.Repeat(sender, minClaims) }

	// At the dot, the original o is declared dead.
	for history, want := range map[string]string{
		"o" + persists("c"):       "a new address",
		"o." + persists("c"):      "<nil>",
		"o.cc":                    "a new address",
		persists("c") + "o.c":     "a new address",
		"co." + persists("c"):     "<nil>",
		"cococo." + persists("c"): "is a clone",
		"cococo." + persists("n"): "<nil>",
		"op":                      "a new port",
		"cococo.p":                "<nil>",
	} {
		box := mailbox{address: netip.MustParseAddrPort(senders['o'])}

		var err error

		for _, step := range history {
			if step == '.' {
				box.dead = true
			} else {
				err = box.checkSender("a", netip.MustParseAddrPort(senders[step]))
			}
		}

		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", history, err, want)
		}
	}
}
