package accounts

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/host"
)

func TestSSHDConfig_KeyFiles(t *testing.T) {
	const defaults = "/h/.ssh/authorized_keys /h/.ssh/authorized_keys2"
	for config, want := range map[string]string{
		"#AuthorizedKeysFile /a": defaults,
		"authorizedkeysfile=\"%h/a\" /k/%u.%U # c\nAuthorizedKeysFile b": "/h/a /k/ops.7",
		"AuthorizedKeysFile a\nMatch User x,o*\nAuthorizedKeysFile b":    "/h/b",
		"Match User git\nAuthorizedKeysFile b":                           defaults,
		"Include *.conf\nAuthorizedKeysFile a":                           "/h/a", // the Match block ends with its file
		"Match Group sftp\nAuthorizedKeysFile b":                         "error",
		"AuthorizedKeysFile \"a":                                         "error",
		"PubkeyAuthentication no":                                        "error",
		"Include sshd_config":                                            "error",
		"Include */a.conf":                                               "error",
		"Include \"a":                                                    "error",
		"AuthorizedKeysFile /k/*":                                        "error",
		"AuthorizedKeysFile %x":                                          "error",
		"AuthorizedKeysFile ~/a":                                         "error",
		"AuthorizedKeysFile /k/":                                         "error",
		"AuthorizedKeysFile none":                                        "",
		"Include missing sshd_config":                                    "error",
	} {
		root := t.TempDir()
		if err := errors.Join(os.MkdirAll(root+"/etc/ssh", 0o755), os.WriteFile(root+SSHDConfigFile, []byte(config), 0o644), os.WriteFile(root+"/etc/ssh/git.conf", []byte("Match User git\nPubkeyAuthentication no"), 0o644)); err != nil {
			t.Fatal(err)
		}
		view, err := host.OpenView(root)
		if err != nil {
			t.Fatal(err)
		}
		c, loadErr := LoadSSHDConfig(view)
		files, err := c.KeyFiles("ops", "/h", 7)
		if err = errors.Join(loadErr, err, view.Close()); err != nil {
			files = []string{"error"}
		}
		if got := strings.Join(files, " "); got != want {
			t.Errorf("%q: got %s (%v), want %s", config, got, err, want)
		}
	}
}
