package appliance

import (
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// conflicts checks the rules that involve several fields. The checks skip values that they cannot parse, because the
// validation of the single fields reports those.
func (c *validator) conflicts() {
	c.interfaces()
	c.wireguard()
	c.secrets()
	c.database()
	c.monitor()
	c.appliance()
	c.cloud()
}

// conflict records a problem at path. If the document has no value at path, the problem gets the position of the
// nearest ancestor that exists.
func (c *validator) conflict(path document.Path, format string, args ...any) {
	at := c.spec.root
	for _, name := range path {
		next := at.Get(name)
		if next == nil {
			break
		}

		at = next
	}

	c.fail(path, at, format, args...)
}

func textOf(v *document.Value) string {
	if v == nil || v.Kind != document.Scalar {
		return ""
	}
	return v.Text
}

func (c *validator) has(path ...string) bool { return !null(c.spec.Get(path...)) }

func (c *validator) interfaces() {
	for _, name := range c.spec.Keys("network", "interfaces") {
		for _, family := range []string{"ipv6", "ipv4"} {
			at := document.Path{"network", "interfaces", name, family}
			static := c.spec.Text(at.Key("method")...) == "static"
			switch {
			case static && !c.has(at.Key("address")...):
				c.conflict(at.Key("address"), "required when method is static")
			case !static && c.has(at.Key("slaac")...):
				c.conflict(at.Key("slaac"), "only valid when method is static")
			}
		}
	}
}

func (c *validator) secrets() {
	known := []string{"root_password", "db_password", "app_password"}
	for _, name := range c.spec.Keys("secrets") {
		at := document.Path{"secrets", name}
		if !slices.Contains(known, name) && !c.has("appliance") { // its manifest may declare other secrets
			c.conflict(at, "unknown secret; valid keys are %s", strings.Join(known, ", "))
		}

		isLogin := name != "db_password" && slices.Contains(known, name)
		generated := c.spec.Bool(at.Key("generate")...)
		if isLogin && generated && !c.spec.Bool("first_login_wizard") {
			c.conflict(at.Key("generate"), "the user could not log in: set first_login_wizard to true, or use file")
		}
	}
}

func (c *validator) database() {
	at := document.Path{"database", "server", "replication"}
	isReplica := c.spec.Text("database", "server", "role") == "replica"
	hasPrimary := c.has(at.Key("primary")...) || c.has("appliance", "vip")

	if isReplica && !hasPrimary {
		c.conflict(at.Key("primary"), "required when role is replica")
	}

	if c.spec.Text("database", "server", "engine") != "mariadb" || !c.has(at.Key("allowed_from")...) {
		return
	}

	for _, origin := range c.spec.Get(at.Key("allowed_from")...).Items {
		if msg := checkMariaDBOrigin(origin.Text); msg != "" {
			c.fail(at.Key("allowed_from"), origin, "%s", msg)
		}
	}
}

func (c *validator) monitor() {
	c.diskLevels()
	c.monitoredLinks()
	c.channels()
}

func (c *validator) diskLevels() {
	disk := document.Path{"monitor", "checks", "disk"}
	levels := map[string]float64{"warn": 80, "critical": 90}
	for name := range levels {
		if n, ok := number(c.spec.Get(disk.Key(name)...)); ok {
			levels[name] = n
		}
	}

	if c.has(disk...) && levels["warn"] >= levels["critical"] {
		c.conflict(disk, "warn (%v) must be below critical (%v)", levels["warn"], levels["critical"])
	}
}

func (c *validator) monitoredLinks() {
	links := document.Path{"monitor", "checks", "network"}
	services := map[string]string{}
	for _, name := range c.spec.Keys(links...) {
		at := links.Key(name)
		if !c.spec.Bool(at.Key("link")...) && !c.has(at.Key("max_mbit")...) {
			c.conflict(at, "link: true or max_mbit is required")
		}

		service := strings.NewReplacer(".", "_", "-", "_").Replace(name)
		if other := services[service]; other != "" {
			c.conflict(at, "differs from %s only in characters that Monit does not accept", other)
		}

		services[service] = name
	}
}

func (c *validator) channels() {
	notify := document.Path{"monitor", "notify"}
	email := c.spec.Bool(notify.Key("email")...)
	if email && !strings.Contains(c.spec.Text("security", "alerts"), "@") {
		c.conflict(notify.Key("email"), "security.alerts must be an address")
		return
	}

	channel := func(name string) bool { return len(c.spec.Keys(notify.Key(name)...)) > 0 }
	hasChannel := email || slices.ContainsFunc([]string{"telegram", "ntfy", "webhook"}, channel)
	if c.spec.Bool("monitor", "enabled") && !hasChannel {
		c.conflict(notify, "at least one of email, telegram, ntfy, webhook is required when enabled is true")
	}
}

// appliance validates the sections overlays and firewall, as far as is possible without the appliance's manifests.
func (c *validator) appliance() {
	advanced := c.spec.Text("installation", "mode") == "cloud_advanced"

	if len(c.spec.Keys("overlays")) > 0 && !c.has("appliance") {
		c.conflict(document.Path{"overlays"}, "appliance is required: its manifest defines the overlays")
	}
	if c.spec.Text("overlays", "etcd") == "enabled" && !advanced {
		c.conflict(document.Path{"overlays", "etcd"}, "installation.mode must be cloud_advanced")
	}

	supportsFirewall := advanced && c.has("appliance")
	if c.spec.Bool("firewall", "enabled") && !supportsFirewall {
		c.conflict(document.Path{"firewall", "enabled"},
			"installation.mode must be cloud_advanced, and appliance is required")
	}
}

func (c *validator) cloud() {
	key := c.spec.Get("cloud", "api_key")
	if !null(key) && key.Kind == document.Mapping && !c.has("cloud", "set") {
		c.conflict(document.Path{"cloud", "set"}, "required when api_key is not skip")
	}
}
