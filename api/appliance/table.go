package appliance

import "math"

// table returns the field table, which has a row for each field of a spec, in canonical order. A row gives the field's
// path, the kind of its value, and any reasons not to compare the field with the host. If several reasons apply, the
// last one is shown. A "*" in a path stands for any name, such as the name of a user.
func table() []row {
	var (
		variable = matching("[A-Za-z_][A-Za-z0-9_]*", "is not a valid variable name: use letters, digits and _")
		device   = matching("[A-Za-z0-9_.-]{1,15}",
			"is not a valid interface name: use up to 15 letters, digits, _, . and -")
		user = matching("[a-z_][a-z0-9_-]{0,31}[$]?",
			"is not a valid name: use up to 32 lower-case letters, digits, _ and -")
		single = matching(`[^\s]+`, "must be a single word")
		email  = matching(`[^\s@]+@[^\s@]+\.[^\s@]+`, "must be an email address")
		key    = matching("[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=",
			"must be a WireGuard key: 44 characters, as wg pubkey prints it")
		absolute = matching(`/[^\x00]*`, "must be an absolute path")
		chat     = matching("-?[0-9]+|@[A-Za-z0-9_]{5,}", "must be a number or @name")
		port     = integer(1, 65535)
		percent  = positiveNumber(100)
		positive = positiveNumber(0)
		minutes  = integer(1, 3840)
		password = secret(matching(`[^\x00]+`, "must be a path"), true)
		token    = secret(matching(`[^\x00]+`, "must be a path"), false) // issued by a service, so it cannot be generated
		wgKey    = secret(matching("/[A-Za-z0-9._/-]+", "must be an absolute path of letters, digits and ._-/"), false)
		url      = httpsURL(`https://[^\s/?#@]+(?:[/?#][^\s]*)?`,
			"must be an https URL without user and password, or a mapping with the key file")

		never       = because("values are never read, on either side").withhold().collapse()
		consumed    = because("inithooks.conf is root only and consumed at first boot, so these values leave no trace").withhold().collapse()
		firstBoot   = because("a first-boot switch that leaves no trace").collapse()
		answers     = because("first-boot inputs that leave no trace").withhold().collapse()
		chosenOnce  = because("chosen once, and recorded nowhere on the machine").withhold().collapse()
		consent     = because("consent to register an account: the machine records the account, not the consent")
		firstUpdate = because("a first boot input: 95secupdates installs the pending security updates once, and the appliance's update schedule, which is what the machine shows, is the same whichever value was used")
		channels    = because("notification channels are neither compared nor repeated: their URLs can be credentials").withhold()
		ifACME      = whileOff("tls", "acme")
		ifMonitor   = whileOff("monitor")
		ifReplica   = unlessRole("replica")
		ifPrimary   = unlessRole("primary")
		paired      = onPair()
		reference   = because("a secret reference")
	)

	return []row{
		field("version", version()),

		field("instance.hostname", domain()),
		field("instance.fqdn", domain()),

		field("network.managed_by", enum("host", "file")),
		field("network.interfaces.*.ipv6.method", required(enum("static", "dhcp", "auto", "manual", "none"))),
		field("network.interfaces.*.ipv6.address", interfaceIn("IPv6")),
		field("network.interfaces.*.ipv6.gateway", addressIn("IPv6")),
		field("network.interfaces.*.ipv6.slaac", boolean()),
		field("network.interfaces.*.ipv4.method", required(enum("static", "dhcp", "manual", "none"))),
		field("network.interfaces.*.ipv4.address", interfaceIn("IPv4")),
		field("network.interfaces.*.ipv4.gateway", addressIn("IPv4")),
		field("network.nameservers", listOf(address())),
		field(
			"network.overlay.wireguard.interface",
			withDefault("wg0", matching("[A-Za-z0-9_=+.-]{1,15}", "must be a valid interface name")),
		),
		field("network.overlay.wireguard.listen_port", withDefault(int64(51820), port)),
		field("network.overlay.wireguard.address", interfaceIn("IPv6")),
		field("network.overlay.wireguard.ipv4_address", interfaceIn("IPv4")),
		field("network.overlay.wireguard.private_key", wgKey, reference),
		field("network.overlay.wireguard.peers", records("public_key")),
		field("network.overlay.wireguard.peers.*.public_key", required(key)),
		field("network.overlay.wireguard.peers.*.endpoint", endpoint()),
		field("network.overlay.wireguard.peers.*.allowed_ips", required(nonEmpty(setOf(prefix())))),
		field("network.overlay.wireguard.peers.*.persistent_keepalive", port),

		field("tls.acme.enabled", withDefault(false, boolean())),
		field("tls.acme.challenge", enum("http-01", "dns-01"), ifACME),
		field("tls.acme.domains", listOf(domain()), ifACME),
		field("tls.acme.agree_tos", boolean(), consent, ifACME),

		field("secrets", section(), never),
		field("secrets.*", password),

		field("app", section(), consumed),
		field("app.email", email),
		field("app.domain", domain()),
		field("app.options.*", named(variable, anyScalar())),

		field("hub.api_key", skipOr(password, "must be 'skip' or a secret mapping"), ifReference("hub", "api_key")),

		field("security.alerts", skipOr(email, "must be skip or an email address")),
		field(
			"security.updates_at_first_boot",
			renamed("updates", skipOr(matching("[Ff][Oo][Rr][Cc][Ee]", "must be force"), "must be skip or force")),
			firstUpdate,
		),
		field("security.allow_lockout", boolean(), because("a permission for apply, which the machine does not record")),

		field("first_login_wizard", boolean(), firstBoot),

		field("preseed", section(), answers),
		field("preseed.*", named(variable, anything())),

		field("users.*", named(user, section())),
		field("users.*.shell", matching("/(?:[.]?[A-Za-z0-9_/+-])*[.]?",
			"must be an absolute path of letters, digits and _./+-, without ..")),
		field("users.*.groups", setOf(user)),
		field("users.*.authorized_keys", listOf(sshKey())),

		field("locale.timezone", normalizedBy(zone, matching(
			"[A-Za-z0-9_+-]+(?:/[A-Za-z0-9_+-]+)*",
			"must be a time zone such as Europe/Lisbon",
		))),
		field("locale.lang", normalizedBy(locale, matching("[A-Za-z0-9_.@-]+",
			"must be a locale such as pt_PT.UTF-8"))),

		field("database.server.engine", required(enum("mariadb", "postgresql", "redis"))),
		field("database.server.role", required(enum("standalone", "primary", "replica")), paired),
		field("database.server.listen", nonEmpty(setOf(literalAddress())), paired),
		field("database.server.replication.primary.host", required(literalAddress()), ifReplica, paired),
		field("database.server.replication.primary.port", port, ifReplica, paired),
		field("database.server.replication.allowed_from", setOf(origin()), ifPrimary, paired),
		field("database.server.replication.secret", password, reference),
		field("database.client.engine", required(enum("mariadb", "postgresql", "redis"))),
		field("database.client.primary", required(section())),
		field("database.client.primary.host", required(literalAddress())),
		field("database.client.primary.port", port),
		field("database.client.primary.name", single),
		field("database.client.primary.user", single),
		field("database.client.primary.secret", password, reference),
		field("database.client.replicas", records("")),
		field("database.client.replicas.*.host", required(literalAddress())),
		field("database.client.replicas.*.port", port),

		field("monitor.enabled", withDefault(false, boolean())),
		field("monitor.checks.disk.warn", percent, ifMonitor),
		field("monitor.checks.disk.critical", percent, ifMonitor),
		field("monitor.checks.inodes.critical", percent, ifMonitor),
		field("monitor.checks.memory.warn", percent, ifMonitor),
		field("monitor.checks.memory.for_minutes", minutes, ifMonitor),
		field("monitor.checks.swap.warn", percent, ifMonitor),
		field("monitor.checks.swap.for_minutes", minutes, ifMonitor),
		field("monitor.checks.cpu.warn", percent, ifMonitor),
		field("monitor.checks.cpu.for_minutes", minutes, ifMonitor),
		field("monitor.checks.load_per_core.warn", positive, ifMonitor),
		field("monitor.checks.load_per_core.for_minutes", minutes, ifMonitor),
		field("monitor.checks.network.*", named(device, section())),
		field("monitor.checks.network.*.link", boolean(), ifMonitor),
		field("monitor.checks.network.*.max_mbit", positive, ifMonitor),
		field("monitor.checks.network.*.for_minutes", minutes, ifMonitor),
		field("monitor.notify.email", boolean(), channels, ifMonitor),
		field("monitor.notify.details", boolean(), channels, ifMonitor),
		field(
			"monitor.notify.telegram.chat_id",
			required(either(chat, integer(math.MinInt64, math.MaxInt64))),
			channels,
			ifMonitor,
		),
		field("monitor.notify.telegram.token", required(token), channels, ifMonitor),
		field("monitor.notify.ntfy.url", required(either(url, token)), channels, ifMonitor),
		field("monitor.notify.ntfy.token", token, channels, ifMonitor),
		field("monitor.notify.webhook.url", required(either(url, token)), channels, ifMonitor),

		field(
			"appliance.name",
			required(matching("[a-z][a-z0-9-]{0,31}",
				"must be a valid appliance name: up to 32 lower-case letters, digits and -")),
		),
		field("appliance.vip", addressIn("IPv6")),

		field("installation", section(), chosenOnce),
		field("installation.mode", required(enum("simple", "cloud_simple", "cloud_advanced"))),

		field("overlays.*", enum("enabled", "disabled")),

		field("firewall.enabled", boolean()),

		field("cloud.endpoint", httpsURL(`https://[^\s/?#@]+/?`, "must be an https URL with only a host and a port")),
		field("cloud.api_key", required(skipOr(token, "must be 'skip' or a mapping with the key file"))),
		field("cloud.entry_secret", token),
		field("cloud.set", matching("[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?", "must be a lower-case DNS label")),
		field("cloud.ca_file", absolute),
	}
}
