package appliance

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/backends/appliance/observe/network"
	"github.com/tlspu/keel/backends/appliance/observe/system"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// masked replaces secret values in the output of keel spec render.
const masked = "[masked]"

// renderCommand returns the keel spec render command.
func renderCommand() plugin.Command {
	return plugin.Command{
		Name:    "spec render",
		Summary: "print the first-boot variables for an instance spec",
		Long: `Print the /etc/inithooks.conf variables for an instance spec, with secrets
masked. Nothing is written.`,
		Example: `  # Print the variables for the spec in the file instance.yaml
  keel spec render --spec instance.yaml`,
		Settings: func() any {
			s := defaultSpecSettings()
			return &s
		},
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			s := settings.(*specSettings)
			return s.withSpec(ctx, env, true, func(spec *apispec.Spec, files *host.View) error {
				text, err := s.renderConf(env, spec, files, nil)
				if err == nil {
					_, err = io.WriteString(env.Out, text)
				}

				return err
			})
		},
	}
}

// A resolver returns the value of a secret reference.
type resolver func(reference *document.Value) (string, error)

// renderConf returns the content of inithooks.conf, which holds the first-boot variables. If the resolver is nil,
// secrets are masked.
func (s *specSettings) renderConf(env plugin.Env, spec *apispec.Spec, files *host.View, resolve resolver) (string, error) {
	insp := observe.Inspector{Root: env.Root, Files: files}
	container, problem := insp.Exists(network.ContainerMarker)
	if problem != nil {
		return "", report.Exitf(report.ExitUnreadable, "%s", problem.Reason)
	}

	boot := firstBoot(spec, container, resolve)
	for _, note := range boot.notes {
		warn(env, s.Spec, note)
	}

	return strings.Join(append(boot.lines, ""), "\n"), boot.err
}

// bootSettings collects the lines of inithooks.conf, the shell variables that configure an appliance at its first boot.
type bootSettings struct {
	spec    *apispec.Spec
	resolve resolver
	err     error // the last error from resolve
	lines   []string
	notes   []string // warnings about values the file cannot hold
}

// firstBoot converts a spec to first-boot variables. It omits the network variables if the machine that hosts the
// container manages the network. In a container, that is assumed unless network.managed_by is "file".
func firstBoot(spec *apispec.Spec, container bool, resolve resolver) *bootSettings {
	b := &bootSettings{spec: spec, resolve: resolve}
	b.copy("HOSTNAME", "instance", "hostname")
	b.copy("FQDN", "instance", "fqdn")

	known := []string{"root_password", "db_password", "app_password"}
	for i, name := range []string{"ROOT_PASS", "DB_PASS", "APP_PASS"} {
		b.copy(name, "secrets", known[i])
	}

	for _, key := range b.spec.Keys("secrets") {
		if !slices.Contains(known, key) {
			b.copy("KEEL_SECRET_"+strings.ToUpper(key), "secrets", key)
		}
	}

	b.copy("APP_EMAIL", "app", "email")
	b.copy("APP_DOMAIN", "app", "domain")

	for _, key := range b.spec.Keys("app", "options") {
		b.copy("APP_"+strings.ToUpper(key), "app", "options", key)
	}

	b.copy("HUB_APIKEY", "hub", "api_key")
	b.copy("SEC_ALERTS", "security", "alerts")
	b.copy("SEC_UPDATES", "security", "updates_at_first_boot")

	if spec.Bool("first_login_wizard") {
		b.set("AUTO_RUN", "TRUE")
	}

	managedBy := b.spec.Text("network", "managed_by")
	if managedBy == "file" || (managedBy == "" && !container) {
		b.network()
	}

	for _, key := range b.spec.Keys("preseed") {
		b.copy(key, "preseed", key)
	}

	return b
}

// copy sets a variable to the value that the spec declares at path, and does nothing if the spec declares none.
// Booleans and the keywords skip and force are written in upper case. A secret reference is resolved, or masked if
// there is no resolver.
func (b *bootSettings) copy(variable string, path ...string) {
	v := b.spec.Get(path...)
	if v == nil || v.IsNull() {
		return
	}

	value, _ := v.Scalar()
	_, boolean := value.(bool)
	text := v.Text

	if boolean || slices.Contains([]string{"skip", "force"}, strings.ToLower(text)) {
		text = strings.ToUpper(text)
	}

	isReference := v.Kind != document.Scalar
	isKeyword := slices.Contains([]string{"SKIP", "FORCE", "TRUE", "FALSE"}, text)
	mayBeSecret := system.MayBeSecret(variable, v.Text) && !isKeyword

	switch {
	case b.resolve == nil && (isReference || mayBeSecret):
		text = masked
	case isReference:
		var err error
		text, err = b.resolve(v)
		if err != nil {
			b.err = report.Exitf(report.ExitSecret, "%s: %w", document.Path(path), err)
		}
	}

	b.set(variable, text)
}

func (b *bootSettings) set(variable, value string) {
	if !regexp.MustCompile(`^[A-Za-z0-9@%+=:,./_-]+$`).MatchString(value) {
		value = "'" + strings.ReplaceAll(value, "'", `'"'"'`) + "'"
	}

	b.lines = append(b.lines, "export "+variable+"="+value)
}

// network sets the IP_* and IP6_* variables. inithooks configures only one interface, so if the spec declares several,
// the last ipv4 block and the last ipv6 block are used.
func (b *bootSettings) network() {
	values := map[string]string{}

	method4, block4 := b.lastBlock("ipv4")
	values["IP_CONFIG"] = method4

	address, err := netip.ParsePrefix(b.spec.Text(block4.Key("address")...))
	if err == nil && method4 == "static" {
		values["IP_ADDRESS"] = address.Addr().String()
		values["IP_NETMASK"] = net.IP(net.CIDRMask(address.Bits(), 32)).String()
		values["IP_GW"] = b.spec.Text(block4.Key("gateway")...)
	}

	method6, block6 := b.lastBlock("ipv6")
	values["IP6_CONFIG"] = method6

	switch method6 {
	case "auto":
		values["IP6_CONFIG"] = "dhcp" // inithooks uses "dhcp" for both auto and dhcp
	case "static":
		values["IP6_ADDRESS"] = b.spec.Text(block6.Key("address")...)
		values["IP6_GW"] = b.spec.Text(block6.Key("gateway")...)

		if strings.EqualFold(b.spec.Text(block6.Key("slaac")...), "false") {
			values["IP6_SLAAC"] = "no"
		}
	}

	b.servers(values, method4, method6)

	names := []string{
		"IP_CONFIG", "IP_ADDRESS", "IP_NETMASK", "IP_GW", "IP_DNS1", "IP_DNS2",
		"IP6_CONFIG", "IP6_ADDRESS", "IP6_GW", "IP6_SLAAC", "IP6_DNS1", "IP6_DNS2",
	}
	for _, name := range names {
		if values[name] != "" {
			b.set(name, values[name])
		}
	}
}

// lastBlock finds the last interface in the spec that configures family, "ipv4" or "ipv6", with a
// method other than "none". It returns the method, such as "dhcp", and the path of those settings
// in the spec. The method is "" if there is no such interface.
func (b *bootSettings) lastBlock(family string) (method string, block document.Path) {
	for _, name := range slices.Backward(b.spec.Keys("network", "interfaces")) {
		block = document.Path{"network", "interfaces", name, family}

		method = b.spec.Text(block.Key("method")...)
		if method != "" && method != "none" {
			return method, block
		}
	}

	return "", nil
}

// servers puts the spec's name servers into values, as the first-boot variables IP_DNS1, IP_DNS2,
// IP6_DNS1 and IP6_DNS2. It warns about each server that does not fit. method4 and method6 say how
// IPv4 and IPv6 are configured, such as "static".
func (b *bootSettings) servers(values map[string]string, method4, method6 string) {
	// If only one family is static, inithooks reads only the two variables of that family. These
	// then get the first IPv4 server and the first IPv6 server, if the spec declares both kinds.
	all := b.nameservers()

	var of4, of6 []string
	for _, server := range all {
		if strings.Contains(server, ":") {
			of6 = append(of6, server)
		} else {
			of4 = append(of4, server)
		}
	}

	switch {
	case method4 == "static" && method6 != "static":
		of4 = bothFamiliesFirst(all, of4, of6)
		of6 = nil
	case method6 == "static" && method4 != "static":
		of6 = bothFamiliesFirst(all, of4, of6)
		of4 = nil
	case method6 == "":
		of6 = nil
	}

	written := map[string]bool{}
	write := func(variable string, servers []string) {
		for i, server := range servers[:min(2, len(servers))] {
			values[fmt.Sprintf("%s%d", variable, i+1)] = server
			written[server] = true
		}
	}

	write("IP_DNS", of4)
	write("IP6_DNS", of6)

	for _, server := range all {
		if !written[server] {
			b.notes = append(b.notes, "inithooks.conf has no variable for the name server "+server)
		}
	}
}

// nameservers returns the declared name servers without duplicates.
func (b *bootSettings) nameservers() (servers []string) {
	list := b.spec.Get("network", "nameservers")
	if list == nil {
		return nil
	}

	for _, item := range list.Items {
		if !slices.Contains(servers, item.Text) {
			servers = append(servers, item.Text)
		}
	}

	return servers
}

// bothFamiliesFirst returns the list of name servers with the first IPv4 server and the first IPv6 server moved to the
// front. The order is otherwise unchanged.
func bothFamiliesFirst(all, of4, of6 []string) []string {
	var first, rest []string
	for _, server := range all {
		if slices.Index(of4, server) == 0 || slices.Index(of6, server) == 0 {
			first = append(first, server)
		} else {
			rest = append(rest, server)
		}
	}

	return append(first, rest...)
}
