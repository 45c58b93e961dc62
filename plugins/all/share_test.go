package all

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/test/support/nodetest"
)

func TestEqualDeclarationsShareAClaim(t *testing.T) {
	const motd = "type: file, params: {path: /etc/motd, content: a}"

	tests := []struct{ a, b, conflict string }{
		{"type: package, params: {name: curl}", "type: package, params: {names: jq curl, ensure: present, lockTimeout: 1m}, services: [a]", ""},
		{"type: package, params: {name: curl}", "type: package, params: {names: jq curl=8.*}", "package curl"},
		{"type: package, params: {name: curl}", "type: package, params: {name: curl, ensure: absent}", "package curl"},
		{`type: sysctl, params: {key: net/ipv4/ip_forward, value: "1"}`, `type: sysctl, params: {values: "a.b = 2\nnet.ipv4.ip_forward=1"}`, ""},
		{`type: sysctl, params: {key: net.ipv4.ip_forward, value: "1"}`, `type: sysctl, params: {values: net.ipv4.ip_forward=0}`, "sysctl net.ipv4.ip_forward"},
		{"type: kmod, params: {module: br-netfilter}", "type: kmod, params: {module: br_netfilter}", ""},
		{`type: service, params: {unit: a, active: "true"}`, `type: service, params: {units: b a.service, active: "true"}`, ""},
		{"type: keys, params: {path: /a.toml, set: a.b = x}", `type: keys, params: {path: /a.toml, set: "c = 1\n'a'.b='x'"}`, ""},
		{"type: keys, params: {path: /a.toml, set: a.b = x}", "type: keys, params: {path: /a.toml, remove: a.b}", "key a.b"},
		{motd, motd, ""},
		{motd, motd + ", services: [a]", "/etc/motd"}, // it would miss its restart
		{strings.Replace(motd, "a}", `"{{ .Node.Name }}"}`, 1), strings.Replace(motd, "a}", `"{{ .Node.Name }}"}`, 1), "/etc/motd"},
	}

	for _, tt := range tests {
		registry := claims.NewRegistry(nil)

		for name, spec := range map[string]string{"a": tt.a, "b": tt.b} {
			doc := nodetest.Read("apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: " + name + "}\nspec: {" + spec + "}")

			config := nodeconfig.New(name, doc, Set().Handlers).Unrendered()
			if config.Err != nil {
				t.Fatal(config.Err)
			}

			registry.Set(name, config.Claimant())
		}

		got, _, _ := strings.Cut(nodeconfig.ErrorText(registry.Conflict("b")), " belongs to")
		if got != tt.conflict {
			t.Errorf("%s beside %s: got the conflict %q, want %q", tt.b, tt.a, got, tt.conflict)
		}
	}
}
