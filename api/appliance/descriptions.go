package appliance

// descriptions returns the documentation of each field and section, keyed by its path in the field table. These texts
// appear in the JSON Schema, and therefore in editors and in keel explain.
func descriptions() map[string]string {
	return map[string]string{
		"version": "The version of the spec's format.",

		"instance":          "The identity of the appliance.",
		"instance.hostname": "The host name, in /etc/hostname and in the kernel.",
		"instance.fqdn":     "The fully qualified domain name. /etc/hosts must list this name first on the host's line.",

		"network":                           "The network configuration. Keel writes it only at first boot, and afterwards only reports drift.",
		"network.managed_by":                "Where the network is configured: on the container's host, or in files on the appliance.",
		"network.interfaces":                "The interfaces, by name.",
		"network.interfaces.*.ipv6":         "The IPv6 configuration of the interface.",
		"network.interfaces.*.ipv6.method":  "How the interface gets its address.",
		"network.interfaces.*.ipv6.address": "The address with its prefix length. Required if method is static.",
		"network.interfaces.*.ipv6.gateway": "The address of the default router.",
		"network.interfaces.*.ipv6.slaac": "Whether a static interface also takes addresses from router " +
			"advertisements.",
		"network.interfaces.*.ipv4":         "The IPv4 configuration of the interface.",
		"network.interfaces.*.ipv4.method":  "How the interface gets its address.",
		"network.interfaces.*.ipv4.address": "The address with its prefix length. Required if method is static.",
		"network.interfaces.*.ipv4.gateway": "The address of the default router.",
		"network.nameservers":               "The addresses of the DNS servers, in order.",
		"network.overlay":                   "The private network between appliances.",
		"network.overlay.wireguard": "The WireGuard interface. Its networks must be private, " +
			"and must not overlap the networks of other interfaces or the endpoints of peers.",
		"network.overlay.wireguard.interface":                    "The name of the interface.",
		"network.overlay.wireguard.listen_port":                  "The UDP port that peers connect to.",
		"network.overlay.wireguard.address":                      "The IPv6 address with its prefix length. This or ipv4_address is required.",
		"network.overlay.wireguard.ipv4_address":                 "An IPv4 address with its prefix length.",
		"network.overlay.wireguard.private_key":                  "A reference to the private key.",
		"network.overlay.wireguard.peers":                        "The other machines in the WireGuard network.",
		"network.overlay.wireguard.peers.*.public_key":           "The peer's key, as wg pubkey prints it.",
		"network.overlay.wireguard.peers.*.endpoint":             "Where the peer listens, as HOST:PORT.",
		"network.overlay.wireguard.peers.*.allowed_ips":          "The networks that are routed to the peer.",
		"network.overlay.wireguard.peers.*.persistent_keepalive": "Seconds between keepalive packets.",

		"tls":                "The TLS certificate of the appliance. Keel reports drift in this section, but does not correct it.",
		"tls.acme":           "Certificates from an ACME authority such as Let's Encrypt.",
		"tls.acme.enabled":   "Whether ACME is used. The other ACME fields are compared only if this field is true.",
		"tls.acme.challenge": "How the appliance proves that it controls the domains.",
		"tls.acme.domains":   "The names in the certificate.",
		"tls.acme.agree_tos": "Consent to the authority's terms of service. It is not compared.",

		"secrets": "References to secrets, by name: root_password, db_password, app_password, and those in the " +
			"appliance's manifests. Their values are never compared or shown.",

		"app":         "Answers for the application's first boot. They are not compared.",
		"app.email":   "The email address of the application's administrator.",
		"app.domain":  "The domain that the application serves.",
		"app.options": "Values for the options in the appliance's manifest, by name.",

		"hub":         "Registration with the Hub.",
		"hub.api_key": "A reference to the API key, or skip.",

		"security":                       "Alerts and updates.",
		"security.allow_lockout":         "Whether apply may make a change after which no administrator can log in over SSH.",
		"security.alerts":                "The email address that receives root's mail and update notices, or skip.",
		"security.updates_at_first_boot": "force installs pending security updates at first boot, and skip does not.",

		"first_login_wizard": "Whether the setup wizard runs at the first login. " +
			"Must be true if the root or application password is generated.",

		"preseed": "Further first-boot variables, by name. They are copied to inithooks.conf, and not compared.",

		"users":          "The user accounts, by name. Apply creates missing accounts, and never deletes an account.",
		"users.*.shell":  "The absolute path of the login shell.",
		"users.*.groups": "The complete list of supplementary groups. Apply removes the user from all other groups.",
		"users.*.authorized_keys": "The complete list of SSH keys, each written as a line of authorized_keys. " +
			"Apply removes all other keys. Keel's output hides the values of the key options command and environment.",

		"locale":          "The time zone and language.",
		"locale.timezone": "The time zone, such as Europe/Lisbon.",
		"locale.lang":     "The value of LANG, such as pt_PT.UTF-8. A missing locale is generated.",

		"database":                                 "The appliance's database. Keel never promotes or demotes a database server.",
		"database.server":                          "The database server on this appliance.",
		"database.server.engine":                   "The database system.",
		"database.server.role":                     "The server's role in replication. Apply makes a MariaDB replica read-only.",
		"database.server.listen":                   "The addresses that the server listens on.",
		"database.server.replication":              "Replication from or to this server.",
		"database.server.replication.primary":      "The server that a replica replicates from. Required if role is replica.",
		"database.server.replication.primary.host": "The address of the primary.",
		"database.server.replication.primary.port": "The port of the primary.",
		"database.server.replication.allowed_from": "The addresses, networks or host names from which replicas may " +
			"connect to this primary.",
		"database.server.replication.secret": "A reference to the replication password.",
		"database.client":                    "The database that the application connects to.",
		"database.client.engine":             "The database system.",
		"database.client.primary":            "The server that accepts writes.",
		"database.client.primary.host":       "The address of the server.",
		"database.client.primary.port":       "The port of the server.",
		"database.client.primary.name":       "The name of the database.",
		"database.client.primary.user":       "The user that the application connects as.",
		"database.client.primary.secret":     "A reference to that user's password.",
		"database.client.replicas":           "The servers that answer read queries.",
		"database.client.replicas.*.host":    "The address of the replica.",
		"database.client.replicas.*.port":    "The port of the replica.",

		"monitor":                      "Monitoring with Monit.",
		"monitor.enabled":              "Whether Monit checks the appliance. If true, at least one channel under notify is required.",
		"monitor.checks":               "The limits at which Monit alerts.",
		"monitor.checks.disk":          "The space on each local file system.",
		"monitor.checks.disk.warn":     "The usage, in percent, above which Monit sends a warning. Defaults to 80.",
		"monitor.checks.disk.critical": "The usage, in percent, above which Monit sends a critical alert. Defaults to 90.",
		"monitor.checks.inodes":        "The inodes of each local file system.",
		"monitor.checks.inodes.critical": "The usage, in percent, above which Monit sends a critical " +
			"alert. Defaults to 90.",
		"monitor.checks.memory":      "Memory usage.",
		"monitor.checks.memory.warn": "The usage, in percent, above which Monit sends a warning. Defaults to 85.",
		"monitor.checks.memory.for_minutes": "How many minutes the limit must be exceeded before Monit " +
			"alerts. Defaults to 5.",
		"monitor.checks.swap":      "Swap usage.",
		"monitor.checks.swap.warn": "The usage, in percent, above which Monit sends a warning. Defaults to 50.",
		"monitor.checks.swap.for_minutes": "How many minutes the limit must be exceeded before Monit " +
			"alerts. Defaults to 5.",
		"monitor.checks.cpu":      "CPU usage.",
		"monitor.checks.cpu.warn": "The usage, in percent, above which Monit sends a warning. Defaults to 90.",
		"monitor.checks.cpu.for_minutes": "How many minutes the limit must be exceeded before Monit " +
			"alerts. Defaults to 10.",
		"monitor.checks.load_per_core":      "The one-minute load average, divided by the number of cores.",
		"monitor.checks.load_per_core.warn": "The load that causes a warning. Defaults to 2.",
		"monitor.checks.load_per_core.for_minutes": "How many minutes the limit must be exceeded before Monit " +
			"alerts. Defaults to 10.",
		"monitor.checks.network":            "Checks of network interfaces, by name.",
		"monitor.checks.network.*.link":     "Whether a lost link causes a critical alert.",
		"monitor.checks.network.*.max_mbit": "The upload or download rate, in Mbit/s, above which Monit sends a warning.",
		"monitor.checks.network.*.for_minutes": "How many minutes the condition must last before Monit " +
			"alerts. Defaults to 5.",
		"monitor.notify":       "The channels that receive alerts. They are never compared or shown.",
		"monitor.notify.email": "Whether alerts are mailed to the address in security.alerts.",
		"monitor.notify.details": "Whether alerts include Monit's description of the failure, " +
			"which may contain the output of a probe.",
		"monitor.notify.telegram":         "Alerts from a Telegram bot.",
		"monitor.notify.telegram.chat_id": "The number or @name of the chat.",
		"monitor.notify.telegram.token":   "A reference to the bot's token.",
		"monitor.notify.ntfy":             "Alerts to an ntfy topic.",
		"monitor.notify.ntfy.url":         "The https URL of the topic, or a reference to it.",
		"monitor.notify.ntfy.token":       "A reference to the access token.",
		"monitor.notify.webhook":          "Alerts as a JSON POST with host, level, check, title and text.",
		"monitor.notify.webhook.url":      "The https URL, or a reference to it.",

		"appliance": "Which appliance this is.",
		"appliance.name": "The name of the appliance's manifest. If installed appliances build on each other, " +
			"name the one that is not the base of any other.",
		"appliance.vip": "The shared IPv6 address of a pair of nodes. It requires a WireGuard overlay, and is not " +
			"compared.",

		"installation":      "Choices made at installation. They are not compared.",
		"installation.mode": "Selects the default state of each overlay.",

		"overlays": "Whether each optional component is enabled or disabled, by name. Requires appliance.name.",

		"firewall": "The firewall that Keel derives from the manifests.",
		"firewall.enabled": "Whether undeclared incoming traffic is dropped. " +
			"Requires appliance.name and the installation mode cloud_advanced.",

		"cloud":              "The connection to a management service. Keel validates it, but does not compare or apply it.",
		"cloud.endpoint":     "The https URL of the service, with only a host and a port.",
		"cloud.api_key":      "A reference to the API key, or skip. If a key is given, cloud.set is required.",
		"cloud.entry_secret": "A reference to the secret that the appliance uses to join its set.",
		"cloud.set":          "The name of the set of appliances that this one belongs to.",
		"cloud.ca_file":      "The absolute path of the CA certificates for the service.",
	}
}
