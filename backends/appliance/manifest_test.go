package appliance

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestManifestCommands(t *testing.T) {
	files, spec := appliancetest.Example(t, "../..")
	files["spec.yaml"], files["usr/share/keel/overlays/a.yaml"], files["usr/share/keel/overlays/core.yaml"] = spec, "{}", "["
	root := files.Write(t)
	validate, show := manifestCommands()[0], manifestCommands()[1]
	for _, tt := range []struct {
		command  plugin.Command
		arg      string
		settings manifestSettings
		code     int
		want     string
	}{
		{validate, "", manifestSettings{}, 2, "web: resolved along core, web"},
		{validate, "a", manifestSettings{}, 3, "kind: is missing"},
		{validate, "core", manifestSettings{}, 1, "specify --kind"},
		{validate, "core", manifestSettings{Kind: "appliance"}, 0, "core.yaml: ok"},
		{validate, "none", manifestSettings{}, 2, "no manifest named none"},
		{validate, root + "/usr/share/keel/overlays/cache.yaml", manifestSettings{}, 0, "cache.yaml: ok"},
		{show, "", manifestSettings{}, 0, files["usr/share/keel/appliances/web.yaml"]},
		{show, "cache", manifestSettings{Resolved: true}, 1, "is an overlay"},
		{show, "web", manifestSettings{Resolved: true}, 0, "web (cache)"},
		{show, "web", manifestSettings{Derived: true, Mode: "cloud_simple"}, 0, "keel-check-redis with address 127.0.0.1"},
		{show, "web", manifestSettings{Derived: true, Spec: root + "/spec.yaml"}, 0, "tcp dport { 22, 80, 443 } accept"},
	} {
		var out strings.Builder
		e, code := applyEnv(t, root, &out), 0
		e.Args = strings.Fields(tt.arg)
		if err := tt.command.Run(t.Context(), e, &tt.settings); err != nil {
			code = exitCode(err)
			out.WriteString(err.Error())
		}
		if code != tt.code || !strings.Contains(out.String(), tt.want) {
			t.Errorf("%s %s: exit %d, want %d and %q in:\n%s", tt.command.Name, tt.arg, code, tt.code, tt.want, &out)
		}
	}
}
