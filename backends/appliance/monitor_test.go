package appliance

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/appliance/monit"
	"github.com/tlspu/keel/backends/appliance/notify"
	"github.com/tlspu/keel/test/support/appliancetest"
)

// monitAlert returns the actions of a Monit test that warns about a check.
func monitAlert(check string) string {
	const exec = ` then exec "/usr/bin/keel notify --level `
	return exec + "warn --check " + check + "\"\n    repeat every 30 cycles\n  else if succeeded" + exec + "recovery --check " + check + "\"\n"
}

func TestEditedMonitChecks(t *testing.T) {
	const text = "monitor: {enabled: true, checks: {network: {eth0: {link: true, max_mbit: 1.5}}}, notify: {webhook: {url: {file: /u}}}}"
	spec := appliancetest.ParseSpec(t, "version: 1\n"+text)
	checks, err := monit.Settings{Cycle: 120, Keel: "/usr/bin/keel"}.RenderChecks(spec, []string{"/", "/srv"})
	if err != nil {
		t.Fatal(err)
	}
	const drifted = "monitor.enabled: drift"
	for _, tt := range []struct{ name, from, to, want string }{
		{"unchanged", "", "", ""},
		{"other program", "/usr/bin/keel", "/bin/true", drifted},
		{"extra argument", "--threshold 80", "--threshold 80 --token hunter2", drifted},
		{"other level", "--level critical", "--level recovery", drifted},
		{"other recovery command", "notify --level recovery", "version", drifted},
		{"no recovery", "else if", "# else if", drifted},
		{"Monit's own alert", "then exec", "then alert\nif space > 80% then exec", drifted},
		{"other file system", `path "/"`, `path "/boot"`, drifted},
		{"foreign file", monit.Header, "#", "monitor.enabled: unknown"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			files := appliancetest.Tree{monit.ChecksFile[1:]: strings.Replace(checks, tt.from, tt.to, 1), notify.SettingsFile[1:]: notify.Render(spec)}
			h := appliancetest.HostAt(t, files.Write(t), nil)
			if got := mismatches(t, text, h); !strings.Contains(got, tt.want) || tt.want == "" && got != "" || strings.Contains(got, "hunter2") {
				t.Errorf("got %q, want %q", got, tt.want)
			}
			i, err := inspect(t.Context(), h, "/secrets")
			if err != nil {
				t.Fatal(err)
			}
			_, generated, _ := strings.Cut(string(i.document), "version: 1\n")
			if got := mismatches(t, generated, h); got != "" {
				t.Errorf("round trip: %s", got)
			}
		})
	}
}
