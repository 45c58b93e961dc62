package system

import (
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/hosttest"
)

func TestReadUsers_accessIsUnknownUnlessTheFilesDecide(t *testing.T) {
	const (
		config  = "etc/ssh/sshd_config"
		entry   = "root:x:0:0::/root:/bin/sh\n"
		unknown = "users.root.authorized_keys ? "
	)

	for _, tt := range []struct{ file, content, want string }{
		{config, "UsePAM yes\n", "users.root.authorized_keys (an unrecognized key"},
		{config, "AuthorizedKeysCommand /bin/keys\n", unknown},
		{config, "PubkeyAuthentication no\n", unknown},
		{config, "DenyUsers root\n", unknown},
		{config, "NoSuchKeyword yes\n", unknown},
		{config + "/x", "", unknown},
		{"root/.ssh/authorized_keys2/x", "", unknown},
		{"etc/shadow", "root:*:1:0:99999:7::1:\n", unknown},
		{"etc/group", "#sudo:x:27:root\n", "run grpck"},
	} {
		files := appliancetest.Tree{"etc/passwd": entry, "etc/group": "", "root/.ssh/authorized_keys": "hunter2 AAAA\n"}
		files[tt.file] = tt.content
		root := files.Write(t)

		got := appliancetest.FormatReadings(root, ReadUsers(t.Context(), appliancetest.HostAt(t, root, nil)))
		if !strings.Contains(got, tt.want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s with %q: got\n%s", tt.file, tt.content, got)
		}
	}
}

func TestReadUsers_countsOnlyTheKeysThatSSHDAccepts(t *testing.T) {
	key := hosttest.Key(1)

	for want, change := range map[string]func(*hosttest.Fake){
		strings.TrimSpace(key):       func(*hosttest.Fake) {},
		"a file that sshd ignores":   func(f *hosttest.Fake) { f.Must(os.Chmod(f.Root+hosttest.Keys, 0o666)) },
		"unrecognized key on line 1": func(h *hosttest.Fake) { h.Write(hosttest.Keys, key[:40]) },
		"unrecognized key on line 2": func(h *hosttest.Fake) { h.Write(hosttest.Keys, "\nhunter2 "+key) },
	} {
		h := hosttest.New(t)
		change(h)

		got := appliancetest.FormatReadings(h.Root, ReadUsers(t.Context(), appliancetest.HostAt(t, h.Root, nil)))
		if !strings.Contains(got, want) {
			t.Errorf("want %q, got:\n%s", want, got)
		}
	}
}

func TestListKeys_withholdsOptionsAndMissesNoKey(t *testing.T) {
	keys, _ := listKeys("# a\n\n" + hosttest.Key(1) + "\nhunter2\n\t" + `command="login hunter2" ` + hosttest.Key(2))

	if len(keys) != 2 || !strings.HasPrefix(keys[1], `command="(withheld `) {
		t.Errorf("got %q", keys)
	}
}
