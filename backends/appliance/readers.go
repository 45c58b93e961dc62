package appliance

import (
	"github.com/tlspu/keel/backends/appliance/derived"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/backends/appliance/observe/database"
	"github.com/tlspu/keel/backends/appliance/observe/network"
	"github.com/tlspu/keel/backends/appliance/observe/system"
	"github.com/tlspu/keel/backends/appliance/observe/tls"
)

// readers returns the readers that fetch from the host the values that keel diff compares with the spec, in the order
// in which they are reported. A field without a reader is not compared.
func readers() []observe.Reader {
	return []observe.Reader{
		{Path: "instance.hostname", Read: system.ReadHostname, Required: true},
		{Path: "instance.fqdn", Read: system.ReadFQDN},
		{Path: "network.managed_by", Read: network.ReadManagedBy},
		{Path: "network.interfaces", Read: network.ReadInterfaces, Required: true},
		{Path: "network.nameservers", Read: network.ReadNameservers},
		{Path: "network.overlay.wireguard", Read: network.ReadWireGuard},
		{Path: "tls.acme", Read: tls.ReadACME},
		{Path: "hub.api_key", Read: system.ReadHub},
		{Path: "security.alerts", Read: system.ReadAlerts, Required: true},
		{Path: "security.updates_at_first_boot", Read: system.ReadFirstBootUpdates, Required: true},
		{Path: "users", Read: system.ReadUsers},
		{Path: "locale.timezone", Read: system.ReadTimezone},
		{Path: "locale.lang", Read: system.ReadLang},
		{Path: "database.server", Read: database.ReadServer},
		{Path: "database.client", Read: database.ReadClient},
		{Path: "monitor", Read: system.ReadMonitor},
		{Path: "appliance.name", Read: derived.ReadName},
	}
}

// inspectOnlyReaders returns the additional readers that keel inspect needs to generate a complete spec. keel diff does
// not run them.
func inspectOnlyReaders() []observe.Reader {
	return []observe.Reader{
		{Path: "secrets", Read: system.ReadSecrets},
		{Path: "app", Read: system.ReadApp},
		{Path: "monitor.notify", Read: system.ReadChannels},
		{Path: "overlays", Read: derived.ReadSelection},
	}
}
