package appliance

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/appliance/converge"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/historycmd"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/plugins/user"
	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/contract"
)

const adminKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB"

// adminHost returns the example host, on which only ops can log in.
func adminHost(t *testing.T) (files appliancetest.Tree, spec string) {
	t.Helper()

	// sshd accepts the files of the user, and those of root.
	uid := cmp.Or(os.Geteuid(), 1000)

	files, spec = appliancetest.Example(t, "../..")
	maps.Copy(files, appliancetest.Tree{
		"etc/passwd":                    fmt.Sprintf("ops:x:%d:1000::/home/ops:/bin/sh\n", uid),
		"etc/group":                     "ops:x:1000:\nsudo:x:27:ops\n",
		"etc/shadow":                    "ops:*:1:0:99999:7:::\n",
		"etc/sudoers":                   "%sudo ALL=(ALL) NOPASSWD: ALL\n",
		"home/ops/.ssh/authorized_keys": adminKey + "\n",
	})

	return files, spec
}

func TestApply_refusesLockout(t *testing.T) {
	tests := []struct {
		spec  string
		files appliancetest.Tree
	}{
		{"users: {ops: {authorized_keys: []}}", nil},
		{"instance: {hostname: blog}", appliancetest.Tree{"etc/sudoers": "ops core=(ALL) NOPASSWD: ALL\n"}},
		{
			"users: {ops: {authorized_keys: []}}",
			appliancetest.Tree{"etc/ssh/sshd_config": "Match Group web\nForceCommand internal-sftp\n"},
		},
	}
	for _, tt := range tests {
		files, _ := adminHost(t)
		maps.Copy(files, tt.files)
		files["spec"] = "version: 1\n" + tt.spec
		root := files.Write(t)

		var out strings.Builder
		env := applyEnv(t, root, &out)
		env.Handlers.Register("user", user.Handler{})

		settings := applySettings{specSettings: specSettings{Spec: root + "/spec"}, SystemOnly: true, Output: "text"}

		err := applyCommand().Run(t.Context(), env, &settings)
		if err == nil || !strings.Contains(out.String(), "--allow-lockout") {
			t.Errorf("%s: %v\n%s", tt.spec, err, &out)
		}
	}
}

func TestUndo_refusesLockout(t *testing.T) {
	tests := []struct {
		name  string
		later appliancetest.Tree
		want  string
	}{
		{"sudo is for the new name", appliancetest.Tree{"etc/sudoers": "ops blog=NOPASSWD: ALL\n"}, "last administrator"},
		{"sshd moves to the new port", appliancetest.Tree{"etc/ssh/sshd_config": "Port 81\n"}, "close SSH port 81"},
	}
	for _, tt := range tests {
		files, spec := adminHost(t)
		files["etc/ssh/sshd_config"] = ""
		root := files.Write(t)

		change := func(spec string, edits appliancetest.Tree) {
			if code, out := runApply(t, root, spec, applySettings{SystemOnly: true}); code != 0 {
				t.Fatalf("exit %d:\n%s", code, out)
			}

			for name, text := range edits {
				if err := os.WriteFile(root+"/"+name, []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
			}
		}

		// The second apply renames the host, and opens another port.
		const web = "usr/share/keel/appliances/web.yaml"

		change(strings.ReplaceAll(spec, "blog", "core"), appliancetest.Tree{web: strings.ReplaceAll(files[web], "80", "81")})
		change(spec, tt.later)

		var out strings.Builder
		snapshot := contract.Snapshot(t, root+"/etc")

		err := undo(t, root, &out, `{"Force": true}`)
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v\n%s", tt.name, err, &out)
		}

		snapshot.Unchanged(t, root+"/etc", "a refused undo")

		if err := undo(t, root, &out, `{"AllowLockout": true}`); err != nil {
			t.Errorf("%s: %v\n%s", tt.name, err, &out)
		}
	}
}

// undo runs keel undo with settings in JSON.
func undo(t *testing.T, root string, out *strings.Builder, flags string) error {
	commands := historycmd.Commands(historycmd.Backends{
		Redact:        converge.Redact,
		CheckFirewall: converge.CheckFirewall,
		IsEnforced:    func(*host.View, *history.Document) bool { return false },
	})

	c := commands[slices.IndexFunc(commands, func(c plugin.Command) bool { return c.Name == "undo" })]
	settings := c.Settings()

	if err := json.Unmarshal([]byte(flags), settings); err != nil {
		t.Fatal(err)
	}

	return c.Run(t.Context(), applyEnv(t, root, out), settings)
}
