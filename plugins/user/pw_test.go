package user

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/contract"
)

// make test-freebsd runs these commands with the real pw.
func TestTransaction_withPW(t *testing.T) {
	root := t.TempDir()
	files := map[string]string{
		"passwd":        "# comment\nold:*:999:20::/:/bin/sh\ndeploy:*:1001:1001::/home/deploy:/bin/sh\nci:*:1002:1001::/:/bin/sh\n",
		"master.passwd": "old:*LOCKED*$6$old:999\ndeploy:$6$hash:1001\n",
		"group":         "wheel:*:0:root,deploy\nstaff:*:20:\ntaken:*:998:\ndeploy:*:1001:\n",
	}

	if err := os.Mkdir(root+"/etc", 0o755); err != nil {
		t.Fatal(err)
	}

	for name, content := range files {
		if err := os.WriteFile(filepath.Join(root, "etc", name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	tests := map[string]string{
		"useradd -M -r -g staff -- new":  "pw useradd -n new -u 997 -g staff",
		"useradd -m -r -u 70 -- new":     "pw useradd -n new -m -u 70",
		"useradd -m -d /etc -- new":      "pw useradd -n new -d /etc",
		"userdel -- old":                 "pw userdel -n old",
		"userdel -- deploy":              "pw would remove group deploy, the primary group of user ci: run pw groupmod deploy -m ci first",
		"usermod -a -G staff -- deploy":  "pw usermod -n deploy -G wheel,staff",
		"usermod -L -s /bin/x -- deploy": "pw usermod -n deploy -H 0 -s /bin/x<*$6$hash",
		"usermod -U -- old":              "pw usermod -n old -H 0<$6$old",
		"groupadd -r -- new":             "pw groupadd -n new -g 997",
		"groupdel -- taken":              "pw groupdel -n taken",
		"groupdel -- staff":              "group staff is the primary group of user old: remove that user first",
	}

	for shadow, want := range tests {
		var got string

		record := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
			got = strings.TrimSuffix(c.String()+"<"+strings.TrimSpace(string(c.Stdin)), "<")
			return nil, nil
		})

		if err := transaction(t.Context(), contract.Call(t, root, record, nil), strings.Fields(shadow)...); err != nil {
			got += err.Error()
		}

		if got != want {
			t.Errorf("%s: got %q, want %q", shadow, got, want)
		}
	}
}
