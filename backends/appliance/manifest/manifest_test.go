package manifest

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestCatalog(t *testing.T) {
	const core, web, cache, spec = "appliances/core", "appliances/web", "overlays/cache", "spec"
	const service = "services: {db: {engine: [redis], required: true, placement: {simple: discovered, cloud_simple: embedded, cloud_advanced: embedded}}}\n"
	// Each case replaces text in one file of the example. An empty old text prepends.
	for _, tt := range []struct {
		file, old, new string
		code           int
		want           string
	}{
		{web, "", "", 0, ""},
		{web, "", service + "state: {replicate: [/srv/a], exclude: [/srv/a/tmp]}\nworkers: [{name: w, unit: w@.service, every: 5min, queue: db}]\nweb: {routes: [{path: /, to: php}, {path: /ws, to: {port: 1}}]}\n", 0, ""},
		{web, "", "title: Again\n", 2, "title"},
		{web, "", "[", 2, "not valid YAML"},
		{web, "", "prcesses: []\n", 3, "prcesses: unknown key"},
		{web, "version: 1", "version: 2", 3, "line 1: manifest_version: must be 1"},
		{web, "name: web", "name: www", 3, "must equal the file name"},
		{web, "base: core", "base: web", 3, "cycle web -> web"},
		{web, "base: core", "base: ../../x", 3, "not a valid appliance name"},
		{web, "base: core", "base: none", 3, "must be none for core"},
		{web, "", "requires: [cache]\n", 3, "only valid in an overlay"},
		{web, "simple: disabled", "simple: off", 3, "overlays.cache.simple"},
		{web, "simple: disabled", "simple: ask", 3, "whose manifest sets screen"},
		{web, "  cache:", "  wireguard:", 3, "one of its bases"},
		{web, "port: 443", "port: 22", 3, "port 22/tcp is declared by core and again by web"},
		{web, "port: 443", "port: 70000", 3, "processes[0].listen[1].port: must be from"},
		{web, "nginx.service", "apache2.service", 3, "apache2.service is not installed"},
		{web, "process: nginx", "process: php", 3, "unknown process php"},
		{web, "path: /,", `path: '/" then exec "x',`, 3, "checks[0].path"},
		{web, "type: http", "type: tcp", 3, "require type http"},
		{web, "default: light", "default: blue", 3, "must be one of light, dark"},
		{web, ", default: light", "", 3, "app.options.theme: is required"},
		{web, "", "hooks: {first_boot: [../../../../bin/sh]}\n", 3, "must be inside"},
		{web, "", strings.Replace(service, "discovered", "embedded", 1), 3, "no enabled overlay provides"},
		{web, "", "state: {replicate: [/etc/x]}\n", 3, "overlaps /etc"},
		{web, "", "state: {replicate: [{path: /var/lib/redis/x}]}\n", 3, "belongs to overlay cache"},
		{core, "", "web: {root: /srv}\n", 3, "cannot be a base"},
		{cache, "", "requires: [cache]\n", 3, "cycle cache -> cache"},
		{cache, "", "requires: [etcd]\n", 3, "etcd.yaml not present"},
		{cache, "attempts: 2", "attempts: 11", 3, "restart.attempts"},
		{cache, "backup: none", "backup: dump", 3, "dump requires"},
		{spec, "  wireguard: disabled\n", "", 0, ""},
		{spec, "  cache: disabled\n", "", 3, "was declared at the last apply"},
		{spec, "wireguard:", "vpn:", 3, "has no such overlay"},
		{spec, "", "secrets: {other: {generate: true}}\n", 3, "unknown secret"},
		{spec, "", "app: {options: {color: red}}\n", 3, "unknown option"},
	} {
		files, text := appliancetest.Example(t, "../../..")
		files["usr/share/keel/spec.yaml"], files[RecordFile] = text, "{appliance: web, overlays: [cache]}"
		name := "usr/share/keel/" + tt.file + ".yaml"
		files[name] = strings.Replace(files[name], tt.old, tt.new, 1)
		h := appliancetest.HostAt(t, files.Write(t), nil)
		h.Spec = appliancetest.ParseSpec(t, files["usr/share/keel/spec.yaml"])
		chain, err := Catalog{h}.Chain("web")
		if err == nil {
			_, err = chain.Select(h)
		}
		exit := new(report.ExitError)
		if errors.As(err, &exit) != (err != nil) || exit.Code != tt.code || !strings.Contains(report.OneLine(err), tt.want) {
			t.Errorf("%s with %q: exit %d, %v; want %d, %q", tt.file, tt.new, exit.Code, err, tt.code, tt.want)
		}
	}
}

// These values reach the commands that Monit runs as root, and the firewall.
func TestParse_refusesWhatCouldRunOrExposeSomething(t *testing.T) {
	const head = "manifest_version: 1\nkind: overlay\nname: a\ntitle: A\nsummary: A\n"

	catalog := Catalog{appliancetest.HostAt(t, t.TempDir(), nil)}

	for text, want := range map[string]string{
		"":                                   "",
		"processes: [{name: 'a b'}]":         "processes[0].name: must match",
		"processes: [{unit: '-a.service'}]":  "must be a unit name",
		"processes: [{unit: 'a b.service'}]": "must be a unit name",
		"processes: [{listen: [{protocol: 'tcp accept'}]}]":                      "protocol: must be one of",
		"processes: [{listen: [{expose: private}]}]":                             "expose: must be one of",
		"processes: [{listen: [{address: 0.0.0.0}]}]":                            "address: must be one of",
		"processes: [{listen: [{address: '::1', expose: public}]}]":              "requires expose: loopback",
		"checks: [{name: 'a b'}]":                                                "checks[0].name: must match",
		"checks: [{type: command, command: [sh]}]":                               "must start with an absolute path",
		"checks: [{type: protocol, protocol: 'ssh then exec'}]":                  "protocol: must be one of",
		"secrets: [{name: 'a=$(id)'}]":                                           "secrets[0].name: must match",
		"secrets: [{shared: true, generate: never}]":                             "requires generate",
		"data: [{path: /srv/../etc}]":                                            "normalized absolute path",
		"data: [{path: srv}]":                                                    "normalized absolute path",
		"data: [{path: /srv}, {path: /srv/a}]":                                   "overlaps /srv",
		"data: [{path: /srv/a}, {path: /srv}]":                                   "overlaps /srv/a",
		"hooks: {state: {path: /bin/sh}}":                                        "/a/state",
		"hooks: {state: {path: " + (&Manifest{Name: "a"}).HookDir() + "/state}}": "no such file",
	} {
		_, err := catalog.Parse(Overlay, "a.yaml", head+text)
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestParse_replicatesNoSystemDirectory(t *testing.T) {
	const head = "manifest_version: 1\nkind: appliance\nname: a\ntitle: A\nsummary: A\nbase: core\n"

	catalog := Catalog{appliancetest.HostAt(t, t.TempDir(), nil)}

	for _, dir := range strings.Fields("/etcetera / /usr /tmp /var /var/tmp /var/cache /var/log /run/a /srv/a /a/../etc") {
		_, err := catalog.Parse(Appliance, "a.yaml", head+"state: {replicate: [/srv, "+dir+"]}")
		if (err == nil) != (dir == "/etcetera") {
			t.Errorf("%s: got %v", dir, err)
		}
	}
}

func TestRequestPath_cannotEndAStringOfMonit(t *testing.T) {
	for _, path := range []string{"/a", `/a"`, "/a'", `/a\`, "/a b", "/a\n", "a/"} {
		if got := requestPath.MatchString(path); got != (path == "/a") {
			t.Errorf("%q: got %t", path, got)
		}
	}
}
