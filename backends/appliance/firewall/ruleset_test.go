package firewall

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/test/support/appliancetest"
)

// selection returns the example appliance with all its overlays, and the cache in the mesh.
func selection(t *testing.T) *manifest.Selection {
	t.Helper()

	const cache = "usr/share/keel/overlays/cache.yaml"

	files, _ := appliancetest.Example(t, "../../..")
	files[cache] = strings.Replace(files[cache], "expose: loopback, address: 127.0.0.1", "expose: mesh", 1)

	chain, err := manifest.Catalog{Host: appliancetest.HostAt(t, files.Write(t), nil)}.Chain("web")
	if err != nil {
		t.Fatal(err)
	}

	s := chain.SelectDefaults("")
	for _, overlay := range chain.Overlays {
		s.States[overlay.Name] = manifest.Enabled
	}

	return s
}

func TestRender(t *testing.T) {
	base := Ruleset{
		"type filter hook input priority filter; policy drop;",
		`iif "lo" accept`,
		"ct state established,related accept",
		"ct state invalid drop",
		"meta l4proto ipv6-icmp accept",
		"icmp type echo-request accept",
		"ip6 saddr fe80::/10 udp dport 546 accept",
		"udp dport 68 accept",
		"tcp dport { 22, 80, 443 } accept",
	}

	tests := []struct {
		name    string
		spec    string
		bridges []string
		want    Ruleset
	}{
		{name: "mesh ports stay closed without a tunnel"},
		{
			name: "and are open only in it",
			spec: "network: {overlay: {wireguard: {address: 'fd00::1/64', listen_port: 51999}}}",
			want: Ruleset{"udp dport 51999 accept", `iifname "wg0" tcp dport 6379 accept`},
		},
		{
			name:    "guests",
			bridges: []string{"br0"},
			want:    Ruleset{`iifname "br0" tcp dport 53 accept`, `iifname "br0" udp dport { 53, 67, 547 } accept`},
		},
	}
	for _, tt := range tests {
		got, _ := Render(appliancetest.ParseSpec(t, "version: 1\n"+tt.spec), selection(t), tt.bridges)

		if diff := cmp.Diff(slices.Concat(base, tt.want), got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
	}
}
