package appliance

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/support/appliancetest"
)

func TestValidateCommand(t *testing.T) {
	root := appliancetest.Tree{"s/good": "hunter2", "s/loose": "hunter2", "s/link": "-> good", "s/directory": "directory"}.Write(t)
	for name, mode := range map[string]os.FileMode{"good": 0o600, "loose": 0o640, "directory": 0o700} {
		if err := os.Chmod(filepath.Join(root, "s", name), mode); err != nil {
			t.Fatal(err)
		}
	}
	// The keys are those of RFC 7748, section 6.1.
	if err := os.MkdirAll(filepath.Join(root, "etc/wireguard"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(root, "etc/wireguard/wg0.key"), []byte("dwdtCnMYpX08FsFyUbJmRd9ML4frwJkqsXf7pR25LCo=\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const key = "network: {overlay: {wireguard: {address: 'fd00::1/64', private_key: {file: /s/%}}}}\n"
	for _, tt := range []struct {
		name, text string // text "none": there is no document
		noFiles    bool
		want       int
		out, errs  string
	}{
		{name: "good", text: "secrets: {root_password: {file: /s/good}, db_password: {generate: true}}\n", out: "SPEC: ok (secret files checked)\n"},
		{name: "not checked", text: "hub: {api_key: {file: /s/none}}\n", noFiles: true, out: "SPEC: ok (secret files not checked)\n"},
		{name: "a WireGuard key is made later", text: strings.Replace(key, "%", "none", 1), out: "SPEC: ok (secret files checked)\n"},
		{
			name: "a WireGuard key that others can read", text: strings.Replace(key, "%", "loose", 1), want: 3,
			errs: "SPEC: line 2, column 76: network.overlay.wireguard.private_key.file: /s/loose: secret file mode must be 0600 or stricter",
		},
		{
			name: "this machine as its own peer", want: 3,
			text: "network:\n  overlay:\n    wireguard:\n      address: fd00::1/64\n      peers:\n      - {public_key: hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo=, allowed_ips: ['fd00::2/128']}\n",
			errs: "SPEC: line 5: network.overlay.wireguard.private_key: /etc/wireguard/wg0.key: this private key belongs to the public key of peers[0]: remove this machine from its own peers",
		},
		{
			name: "bad files", want: 3,
			text: "secrets:\n  root_password: {file: /s/none}\n  db_password: {file: /s/link}\n  app_password: {file: /s/directory}\n" +
				"monitor: {notify: {ntfy: {url: {file: /s/loose}, token: {file: /s/good}}}}\n",
			errs: "SPEC: line 3, column 25: secrets.root_password.file: /s/none: secret file not found\n" +
				"SPEC: line 4, column 23: secrets.db_password.file: /s/link: secret file must be a regular file, not a symlink\n" +
				"SPEC: line 5, column 24: secrets.app_password.file: /s/directory: secret file must be a regular file, not a directory\n" +
				"SPEC: line 6, column 39: monitor.notify.ntfy.url.file: /s/loose: secret file mode must be 0600 or stricter",
		},
		{name: "invalid", text: "hub: {api_key: hunter2}\n", want: 3, errs: "SPEC: line 2, column 16: hub.api_key: must be 'skip' or a secret mapping"},
		{name: "no YAML", text: "hub: [\n", want: 2, errs: "SPEC: not valid YAML: line 2: did not find expected node content"},
		{name: "absent", text: "none", errs: "SPEC: not found, nothing to do\n"},
		{name: "deprecated", text: "security: {updates: skip}\n", out: "SPEC: ok (secret files checked)\n", errs: "Warning: SPEC: security.updates is deprecated, rename it to security.updates_at_first_boot\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "spec.yaml")
			if tt.text != "none" {
				if err := os.WriteFile(file, []byte("version: 1\n"+tt.text), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			var out, errs bytes.Buffer
			e := env(root, appliancetest.NoCommands{TB: t})
			e.Out, e.Err, e.UID = &out, &errs, os.Geteuid()
			code, exit := 0, new(report.ExitError)
			if err := validateCommand().Run(t.Context(), e, &validateSettings{specSettings{Spec: file, Root: root}, tt.noFiles}); errors.As(err, &exit) {
				code = exit.Code
				errs.WriteString(err.Error())
			} else if err != nil {
				t.Fatal(err)
			}
			shown := func(b bytes.Buffer) string { return strings.ReplaceAll(b.String(), file, "SPEC") }
			if diff := cmp.Diff(tt.out, shown(out)) + cmp.Diff(tt.errs, shown(errs)); code != tt.want || diff != "" {
				t.Errorf("exit %d, want %d (-want +got):\n%s", code, tt.want, diff)
			}
		})
	}
}
