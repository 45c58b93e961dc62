package file

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/parts"
)

func converge(t *testing.T, root string, run command.Runner, h handler.Handler, params map[string]string) drift.Result {
	return drift.Ensure(t.Context(), contract.Machine(t, root, run).Target(handler.Spec{ID: "test", Handler: h, Params: params}), drift.Options{})
}

func TestDirectory_specialBits(t *testing.T) {
	for _, mode := range []string{"1777", "2750", "3770"} {
		root := t.TempDir()
		params := map[string]string{"path": "/a/b", "mode": mode}
		for _, step := range []string{"create", "repair"} {
			if res := converge(t, root, nil, NewDirectory(nil), params); !res.Changed || res.Err != nil {
				t.Errorf("%s %s: %v, %v", step, mode, res.Changed, res.Err)
			}
			info, err := os.Stat(root + "/a/b")
			if err != nil || octal(info.Mode()) != mode {
				t.Fatalf("%s: got %v, %v, want mode %s", step, info, err, mode)
			}
			if err := os.Chmod(root+"/a/b", info.Mode().Perm()); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestEnsure_rootDirectoryBelowASystemAccount(t *testing.T) {
	parts.Need(t, "root")
	for _, tt := range []struct {
		name, script string
		ok           bool
	}{
		{"the Kubespray layout", "", true},
		{"a login user", "chown 1000 .", false},
		{"a directory that the account could have moved there", "chmod 777 ssl", false},
		{"a directory of a third user", "chown 998 ssl", true},
		{"such a directory that the account could have moved there", "chown 998 ssl; chmod 777 ssl", false},
		{"a symlink to a directory of root", "rmdir ssl; mkdir ../cron.d; ln -s /etc/cron.d ssl; chown -h 999 ssl", false},
		{"outside /etc", "cd ..; mv kubernetes ../srv; ln -s /srv kubernetes", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir()
			if out, err := exec.Command("sh", "-ec", `umask 22; mkdir -p "$0/ssl"; cd "$0"; chown 999 .; `+tt.script, root+"/etc/kubernetes").CombinedOutput(); err != nil {
				t.Fatal(err, string(out))
			}
			res := converge(t, root, nil, New(), map[string]string{"path": "/etc/kubernetes/ssl/ca.crt", "content": "x"})
			if res.Changed != tt.ok || (res.Err == nil) != tt.ok {
				t.Errorf("got %v, %v", res.Changed, res.Err)
			}
		})
	}
}

func TestPart_validate(t *testing.T) {
	for param, h := range map[string]handler.Handler{"line": NewLine(), "content": NewBlock()} {
		root := t.TempDir()
		if err := os.WriteFile(root+"/conf", []byte("old\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		for _, text := range []string{"bad", "good"} {
			res := converge(t, root, command.Exec{}, h, map[string]string{"path": "/conf", param: text, "validate": "grep -q good " + root + "%s"})
			content, _ := os.ReadFile(root + "/conf")
			if want := text == "good"; (res.Err == nil) != want || strings.Contains(string(content), text) != want {
				t.Errorf("%s %s: got %v and %q", h.Name(), text, res.Err, content)
			}
		}
	}
}
