package appliance

import (
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// conflicts runs the cross-field validation. It skips values that are invalid on their
// own.
func (c *validator) conflicts() {
	c.interfaces()
	c.wireguard()
	c.secrets()
	c.database()
	c.monitor()
	c.appliance()
	c.cloud()
}

// conflict records a problem at path, using the nearest existing ancestor for the
// position.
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

// text returns the text of the scalar at a path, or "".
func (c *validator) text(path ...string) string { return textOf(c.spec.Get(path...)) }

func textOf(v *document.Value) string {
	if v == nil || v.Kind != document.Scalar {
		return ""
	}
	return v.Text
}

func (c *validator) has(path ...string) bool { return !null(c.spec.Get(path...)) }

// names returns the keys of the mapping at a path.
func (c *validator) names(path ...string) (names []string) {
	if v := c.spec.Get(path...); v != nil {
		for _, e := range v.Entries {
			names = append(names, e.Key.Text)
		}
	}
	return names
}

func (c *validator) interfaces() {
	for _, name := range c.names("network", "interfaces") {
		for _, family := range []string{"ipv6", "ipv4"} {
			at := document.Path{"network", "interfaces", name, family}
			switch static := c.text(at.Key("method")...) == "static"; {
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
	for _, name := range c.names("secrets") {
		at := document.Path{"secrets", name}
		if !slices.Contains(known, name) && !c.has("appliance") { // a manifest may declare more
			c.conflict(at, "unknown secret; valid keys are %s", strings.Join(known, ", "))
		}
		if name != "db_password" && slices.Contains(known, name) && c.text(at.Key("generate")...) == "true" && c.text("first_login_wizard") != "true" {
			c.conflict(at.Key("generate"), "the user could not log in: set first_login_wizard to true, or use file")
		}
	}
}

func (c *validator) database() {
	at := document.Path{"database", "server", "replication"}
	if c.text("database", "server", "role") == "replica" && !c.has(at.Key("primary")...) && !c.has("appliance", "vip") {
		c.conflict(at.Key("primary"), "required when role is replica")
	}
	if c.text("database", "server", "engine") != "mariadb" || !c.has(at.Key("allowed_from")...) {
		return
	}
	for _, origin := range c.spec.Get(at.Key("allowed_from")...).Items {
		if msg := checkMariaDBOrigin(origin.Text); msg != "" {
			c.fail(at.Key("allowed_from"), origin, "%s", msg)
		}
	}
}

func (c *validator) monitor() {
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

	links := document.Path{"monitor", "checks", "network"}
	services := map[string]string{}
	for _, name := range c.names(links...) {
		if c.text(links.Key(name).Key("link")...) != "true" && !c.has(links.Key(name).Key("max_mbit")...) {
			c.conflict(links.Key(name), "link: true or max_mbit is required")
		}
		service := strings.NewReplacer(".", "_", "-", "_").Replace(name)
		if other := services[service]; other != "" {
			c.conflict(links.Key(name), "differs from %s only in characters that Monit does not accept", other)
		}
		services[service] = name
	}

	notify := document.Path{"monitor", "notify"}
	email := c.text(notify.Key("email")...) == "true"
	if email && !strings.Contains(c.text("security", "alerts"), "@") {
		c.conflict(notify.Key("email"), "security.alerts must be an address")
		return
	}
	channel := func(name string) bool { return len(c.names(notify.Key(name)...)) > 0 }
	if c.text("monitor", "enabled") == "true" && !email && !slices.ContainsFunc([]string{"telegram", "ntfy", "webhook"}, channel) {
		c.conflict(notify, "at least one of email, telegram, ntfy, webhook is required when enabled is true")
	}
}

// appliance validates the appliance sections as far as is possible without manifests.
func (c *validator) appliance() {
	advanced := c.text("installation", "mode") == "cloud_advanced"
	if len(c.names("overlays")) > 0 && !c.has("appliance") {
		c.conflict(document.Path{"overlays"}, "appliance is required: its manifest defines the overlays")
	}
	if c.text("overlays", "etcd") == "enabled" && !advanced {
		c.conflict(document.Path{"overlays", "etcd"}, "installation.mode must be cloud_advanced")
	}
	if c.text("firewall", "enabled") == "true" && (!advanced || !c.has("appliance")) {
		c.conflict(document.Path{"firewall", "enabled"}, "installation.mode must be cloud_advanced, and appliance is required")
	}
}

func (c *validator) cloud() {
	if key := c.spec.Get("cloud", "api_key"); !null(key) && key.Kind == document.Mapping && !c.has("cloud", "set") {
		c.conflict(document.Path{"cloud", "set"}, "required when api_key is not skip")
	}
}
