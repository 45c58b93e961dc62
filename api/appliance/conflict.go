package appliance

import (
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// conflicts checks the rules that involve several fields. The checks skip values that they cannot parse, because the
// validation of the single fields reports those.
func (val *validator) conflicts() {
	val.interfaces()
	val.wireguard()
	val.secrets()
	val.database()
	val.monitor()
	val.appliance()
	val.cloud()
}

// conflict records a problem at path. If the document has no value at path, the problem gets the position of the
// nearest ancestor that exists.
func (val *validator) conflict(path document.Path, format string, args ...any) {
	at := val.spec.root
	for _, name := range path {
		next := at.Get(name)
		if next == nil {
			break
		}

		at = next
	}

	val.fail(path, at, format, args...)
}

func textOf(v *document.Value) string {
	if v == nil || v.Kind != document.Scalar {
		return ""
	}
	return v.Text
}

func (val *validator) has(path ...string) bool { return !null(val.spec.Get(path...)) }

func (val *validator) interfaces() {
	for _, name := range val.spec.Keys("network", "interfaces") {
		for _, family := range []string{"ipv6", "ipv4"} {
			at := document.Path{"network", "interfaces", name, family}
			static := val.spec.Text(at.Key("method")...) == "static"
			switch {
			case static && !val.has(at.Key("address")...):
				val.conflict(at.Key("address"), "required when method is static")
			case !static && val.has(at.Key("slaac")...):
				val.conflict(at.Key("slaac"), "only valid when method is static")
			}
		}
	}
}

func (val *validator) secrets() {
	known := []string{"root_password", "db_password", "app_password"}
	for _, name := range val.spec.Keys("secrets") {
		at := document.Path{"secrets", name}
		if !slices.Contains(known, name) && !val.has("appliance") { // its manifest may declare other secrets
			val.conflict(at, "unknown secret; valid keys are %s", strings.Join(known, ", "))
		}

		isLogin := name != "db_password" && slices.Contains(known, name)
		generated := val.spec.Bool(at.Key("generate")...)
		if isLogin && generated && !val.spec.Bool("first_login_wizard") {
			val.conflict(at.Key("generate"), "nobody would know the generated password: "+
				"set first_login_wizard to true, or provide the password with the key file")
		}
	}
}

func (val *validator) database() {
	at := document.Path{"database", "server", "replication"}
	isReplica := val.spec.Text("database", "server", "role") == "replica"
	hasPrimary := val.has(at.Key("primary")...) || val.has("appliance", "vip")

	if isReplica && !hasPrimary {
		val.conflict(at.Key("primary"), "required when role is replica")
	}

	if val.spec.Text("database", "server", "engine") != "mariadb" || !val.has(at.Key("allowed_from")...) {
		return
	}

	for _, origin := range val.spec.Get(at.Key("allowed_from")...).Items {
		if msg := checkMariaDBOrigin(origin.Text); msg != "" {
			val.fail(at.Key("allowed_from"), origin, "%s", msg)
		}
	}
}

func (val *validator) monitor() {
	val.diskLevels()
	val.monitoredLinks()
	val.channels()
}

func (val *validator) diskLevels() {
	disk := document.Path{"monitor", "checks", "disk"}
	levels := map[string]float64{"warn": 80, "critical": 90}
	for name := range levels {
		if n, ok := number(val.spec.Get(disk.Key(name)...)); ok {
			levels[name] = n
		}
	}

	if val.has(disk...) && levels["warn"] >= levels["critical"] {
		val.conflict(disk, "warn (%v) must be below critical (%v)", levels["warn"], levels["critical"])
	}
}

func (val *validator) monitoredLinks() {
	links := document.Path{"monitor", "checks", "network"}
	services := map[string]string{}
	for _, name := range val.spec.Keys(links...) {
		at := links.Key(name)
		if !val.spec.Bool(at.Key("link")...) && !val.has(at.Key("max_mbit")...) {
			val.conflict(at, "link: true or max_mbit is required")
		}

		service := strings.NewReplacer(".", "_", "-", "_").Replace(name)
		if other := services[service]; other != "" {
			val.conflict(at, "would get the same Monit check name as %s, because . and - are replaced with _: "+
				"monitor only one of the two interfaces", other)
		}

		services[service] = name
	}
}

func (val *validator) channels() {
	notify := document.Path{"monitor", "notify"}
	email := val.spec.Bool(notify.Key("email")...)
	if email && !strings.Contains(val.spec.Text("security", "alerts"), "@") {
		val.conflict(notify.Key("email"), "security.alerts must be an email address, to which the alerts are sent")
		return
	}

	channel := func(name string) bool { return len(val.spec.Keys(notify.Key(name)...)) > 0 }
	hasChannel := email || slices.ContainsFunc([]string{"telegram", "ntfy", "webhook"}, channel)
	if val.spec.Bool("monitor", "enabled") && !hasChannel {
		val.conflict(notify, "at least one of email, telegram, ntfy, webhook is required when enabled is true")
	}
}

// appliance checks that the spec has the settings that its "overlays" and "firewall" sections
// require. For example, the firewall requires installation.mode to be cloud_advanced.
func (val *validator) appliance() {
	advanced := val.spec.Text("installation", "mode") == "cloud_advanced"

	if len(val.spec.Keys("overlays")) > 0 && !val.has("appliance") {
		val.conflict(document.Path{"overlays"}, "appliance.name is required, because the appliance's manifest "+
			"defines the overlays")
	}
	if val.spec.Text("overlays", "etcd") == "enabled" && !advanced {
		val.conflict(document.Path{"overlays", "etcd"}, "installation.mode must be cloud_advanced")
	}

	supportsFirewall := advanced && val.has("appliance")
	if val.spec.Bool("firewall", "enabled") && !supportsFirewall {
		val.conflict(document.Path{"firewall", "enabled"},
			"installation.mode must be cloud_advanced, and appliance is required")
	}
}

func (val *validator) cloud() {
	key := val.spec.Get("cloud", "api_key")
	if !null(key) && key.Kind == document.Mapping && !val.has("cloud", "set") {
		val.conflict(document.Path{"cloud", "set"}, "required when api_key is not skip")
	}
}
