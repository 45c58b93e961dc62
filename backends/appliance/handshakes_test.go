package appliance

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/appliancetest"
)

func TestReadWireGuard_live(t *testing.T) {
	key := func(c string) string { return strings.Repeat(c, 42) + "A=" }
	const network = "version: 1\nnetwork:\n  overlay:\n    wireguard:\n      address: fd00::1/64\n      peers:\n"
	file, spec := "[Interface]\nAddress = fd00::1/64\nMTU = 1280\n", network
	for i, name := range []string{"a", "b", "c", "d"} {
		ip := "fd00::" + string(rune('2'+i)) + "/128"
		file += "[Peer]\nPublicKey = " + key(name) + "\nAllowedIPs = " + ip + "\n"
		spec += "      - {public_key: " + key(name) + ", allowed_ips: ['" + ip + "']}\n"
	}
	root := appliancetest.Tree{"etc/wireguard/wg0.conf": file + "PersistentKeepalive = 25\n"}.Write(t)
	compare := func(spec string, run appliancetest.Outputs) (got string) {
		h := observe.Host{Root: root, Live: true, Run: run, Now: func() time.Time { return time.Unix(10_000, 0) }}
		for _, x := range targets(appliancetest.ParseSpec(t, spec), h) {
			for _, f := range drift.Check(t.Context(), x).Before {
				if name := f.Path.String(); strings.HasSuffix(name, "mtu") || strings.Contains(name, "handshake") {
					got += strings.TrimPrefix(name, "network.overlay.wireguard.") + " " + string(f.Verdict) + " " + drift.Text(f.Observed) + f.Reason + "\n"
				}
			}
		}
		return got
	}
	got := compare(spec, appliancetest.Outputs{
		"wg show wg0 latest-handshakes": key("a") + "\t9900\n" + key("b") + "\t9000\n" + key("c") + "\t0\n",
		"ip link show dev wg0":          "7: wg0: <POINTOPOINT,NOARP,UP,LOWER_UP> mtu 1420 qdisc noqueue\n",
	})
	want := "mtu drift 1420\n" +
		"peers." + key("a") + ".handshake same in the last 3 minutes\n" +
		"peers." + key("b") + ".handshake drift 16m40s ago\n" +
		"peers." + key("c") + ".handshake drift none\n" +
		"peers." + key("d") + ".handshake drift nothing\n"
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	got = compare(spec, appliancetest.Outputs{})
	want = "mtu unknown nothingip link show dev wg0 exited 1\nhandshakes unknown nothingwg show wg0 latest-handshakes exited 1\n"
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	got = compare(spec, appliancetest.Outputs{"ip link": "usage: ip [-h]\n", "wg show": "usage: wg [-h]\n"})
	want = "mtu unknown nothingip link show dev wg0 returned unexpected output\nhandshakes unknown nothingwg show wg0 latest-handshakes returned unexpected output\n"
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	if got := compare("version: 1\n", appliancetest.Outputs{}); got != "" {
		t.Errorf("nothing is declared, got\n%s", got)
	}
}
