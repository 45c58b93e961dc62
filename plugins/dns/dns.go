// Package dns contains the DNS providers for ACME challenges. docs/reference/ingress.md lists
// their settings.
package dns

import (
	"github.com/tlspu/keel/core/dns01"
	"github.com/tlspu/keel/core/plugin"
)

// Providers returns the providers by name.
func Providers() *plugin.Registry[dns01.Factory] {
	r := plugin.NewRegistry[dns01.Factory]("DNS provider")
	r.Register("acme-dns", newACMEDNS)
	r.Register("cloudflare", newCloudflare)
	r.Register("exec", newExec)
	r.Register("ovh", newOVH)
	r.Register("rfc2136", newRFC2136)

	return r
}
