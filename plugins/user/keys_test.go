package user

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/must"
)

// ownAccount returns a root in which bob has the IDs of this process, so that the
// test needs no privileges. more is pairs of names and contents.
func ownAccount(t *testing.T, more ...string) string {
	t.Helper()

	root := t.TempDir()
	entry := fmt.Sprintf("bob:x:%d:%d::/home/bob:/bin/sh\n", os.Geteuid(), os.Getegid())
	contract.Files("etc/passwd", entry, "etc/group", group, "bin/sh", "", keysFile, public("old")+"\n")(t, root)
	contract.Files(more...)(t, root)

	return root
}

func keysCall(t *testing.T, root, keys string) handler.Call {
	return contract.Call(t, root, fake{root: root}, with("bob", "authorizedKeys", keys))
}

func TestEnsure_replacesKeysOnlyIfThatDecidesWhoLogsIn(t *testing.T) {
	const (
		config   = "etc/ssh/sshd_config"
		twoFiles = "AuthorizedKeysFile .ssh/authorized_keys /etc/keys\n"
	)

	for _, tt := range []struct {
		name  string
		files []string
		home  fs.FileMode
		want  string
	}{
		{"no other keys", []string{config, twoFiles}, 0o755, "<nil>"},
		{"other keys", []string{config, twoFiles, "etc/keys", public("eve")}, 0o755, "also accepts"},
		{"keys in a third file", []string{config, "AuthorizedKeysFile .ssh/authorized_keys /a /b\n", "b", public("eve")}, 0o755, "also accepts"},
		{"unreadable other keys", []string{config, twoFiles, "etc/keys/x", ""}, 0o755, "/etc/keys"},
		{"an unused file", []string{config, "AuthorizedKeysFile /etc/keys\n"}, 0o755, "does not read"},
		{"an unreadable configuration", []string{config + "/x", ""}, 0o755, "sshd_config"},
		{"the group can write the home", nil, 0o775, "sshd ignores"},
		{"others can write the home", nil, 0o757, "sshd ignores"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := ownAccount(t, tt.files...)
			must.NoError(t, os.Chmod(root+"/home/bob", tt.home))
			before := contract.Snapshot(t, root)

			_, err := Handler{}.Ensure(t.Context(), keysCall(t, root, public("new")))
			if !strings.Contains(fmt.Sprint(err), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
			if err != nil {
				before.Unchanged(t, root, "a refusal")
			}
		})
	}
}

func TestEnsure_makesKeysPrivate(t *testing.T) {
	for name, damage := range map[string]func(dir string) error{
		"missing":              os.RemoveAll,
		"a writable directory": func(dir string) error { return os.Chmod(dir, 0o770) },
		"a writable file":      func(dir string) error { return os.Chmod(dir+"/authorized_keys", 0o606) },
	} {
		t.Run(name, func(t *testing.T) {
			root := ownAccount(t)
			must.NoError(t, damage(root+"/home/bob/.ssh"))

			_, err := Handler{}.Ensure(t.Context(), keysCall(t, root, public("old")))
			must.NoError(t, err)

			for file, want := range map[string]fs.FileMode{"home/bob/.ssh": 0o700, keysFile: 0o600} {
				info, err := os.Stat(root + "/" + file)
				must.NoError(t, err)

				if info.Mode().Perm() != want {
					t.Errorf("%s has the mode %s", file, info.Mode())
				}
			}
		})
	}
}

func TestEnsure_revokesTheSecondFileOfKeys(t *testing.T) {
	for content, stays := range map[string]bool{"# none": true, public("eve"): false, strings.Repeat("#", maxKeys+1): false} {
		root := ownAccount(t, keysFile+"2", content)
		_, err := Handler{}.Ensure(t.Context(), keysCall(t, root, public("old")))
		must.NoError(t, err)

		if _, err := os.Stat(root + "/" + keysFile + "2"); (err == nil) != stays {
			t.Errorf("%.20s: got %v", content, err)
		}
	}
}

func TestObserve_withholdsSensitiveKeys(t *testing.T) {
	for _, sensitive := range []bool{false, true} {
		c := keysCall(t, ownAccount(t), public("new"))
		c.Sensitive = sensitive

		declared, observed, err := Handler{}.Observe(t.Context(), c.Request)
		must.NoError(t, err)

		for who, state := range map[string]drift.State{"new": declared, "old": observed} {
			key, _ := accounts.ParseKey(public(who))
			if strings.Contains(fmt.Sprint(state), key.String()) == sensitive {
				t.Errorf("sensitive = %t: got %v", sensitive, state)
			}
		}
	}
}

func TestParseKeys_refusesOptionsThatSSHDRejects(t *testing.T) {
	for options, valid := range map[string]bool{`from="192.0.2.0/24"`: true, `from="192.0.2.1/24"`: false, "restrcit": false} {
		if _, err := parseKeys(options + " " + public("bob")); (err == nil) != valid {
			t.Errorf("%s: got %v", options, err)
		}
	}
}

func TestKeyFile_acceptsNoOtherOwner(t *testing.T) {
	info, err := contract.View(t, ownAccount(t)).Stat("/" + keysFile)
	must.NoError(t, err)

	for uid, want := range map[int]bool{0: true, 1000: true, 1001: false} {
		info.UID = uid
		if got := (&keyFile{uid: 1000}).acceptable(info, false); got != want {
			t.Errorf("owner %d: got %t", uid, got)
		}
	}
}

func TestPreview_announcesTheLossOfKeys(t *testing.T) {
	got, err := Handler{}.Preview(t.Context(), keysCall(t, ownAccount(t), "").Request)
	want := []drift.Effect{
		{Path: "/" + keysFile, Follow: true, Content: []byte{}},
		{Path: "/" + keysFile + "2", Absent: true},
	}

	if diff := cmp.Diff(want, got.Effects); diff != "" || err != nil {
		t.Errorf("got %v (-want +got):\n%s", err, diff)
	}
}

func TestPreview_theKeysOfANewUserWorkWithoutPAM(t *testing.T) {
	for config, want := range map[string]bool{"UsePAM no": true, "UsePAM yes": false} {
		root := ownAccount(t, "etc/ssh/sshd_config", config)

		c := contract.Call(t, root, nil, with("eve", "authorizedKeys", hosttest.Key(1)))
		preview, err := Handler{}.Preview(t.Context(), c.Request)
		must.NoError(t, err)

		if got := strings.Join(preview.Commands[0], " "); strings.Contains(got, "-p *") != want {
			t.Errorf("%s: got %q", config, got)
		}
	}
}

func TestObserve_refusesWhatWouldGrantAccess(t *testing.T) {
	root := ownAccount(t,
		"etc/passwd", "root:x:0:0::/root:/bin/sh\nbob:x:1000:1000::/home/bob:/bin/sh\ncut:x:7\n",
		"etc/group", "sudo:x:27:\nbob:x:1000:\n",
		"etc/shadow", "bob:!:1::::::\n")

	for name, params := range map[string]map[string]string{
		"":                         with("eve"),
		"the UID of another":       with("eve", "uid", "1000"),
		"another UID":              with("bob", "uid", "1500"),
		"the name of a group":      with("sudo"),
		"an empty password":        with("bob", "passwordLocked", "false"),
		"a line that is truncated": with("cut"),
	} {
		declared, observed, err := Handler{}.Observe(t.Context(), contract.Call(t, root, nil, params).Request)
		err = errors.Join(err, drift.Compare(declared, observed).Refusal())

		if (err == nil) != (name == "") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestKeyFile_ofRootMustBeReadableForTheUser(t *testing.T) {
	root := ownAccount(t)
	must.NoError(t, os.Chmod(root+"/"+keysFile, 0o640))

	info, err := contract.View(t, root).Stat("/" + keysFile)
	must.NoError(t, err)
	info.UID = 0

	for gid, want := range map[int]bool{info.GID: true, info.GID + 1: false} {
		if got := (&keyFile{uid: 1000, gid: gid}).acceptable(info, false); got != want {
			t.Errorf("group %d: got %t", gid, got)
		}
	}
}

func TestObserve_warnsOfAKeysCommand(t *testing.T) {
	for config, want := range map[string]bool{"": false, "AuthorizedKeysCommand /keys": true} {
		declared, _, err := Handler{}.Observe(t.Context(), keysCall(t, ownAccount(t, "etc/ssh/sshd_config", config), "").Request)
		if err != nil || strings.Contains(fmt.Sprint(declared), "authorizedKeysCommand") != want {
			t.Errorf("%q: got %v, %v", config, declared, err)
		}
	}
}

func TestReadKeys_takesNothingFromAPrivateFileOfAnotherOwner(t *testing.T) {
	root := ownAccount(t, keysFile, "# secret\n")
	entry := strings.Split("bob:x:4711:4711::/home/bob:/bin/sh", ":")

	for mode, want := range map[fs.FileMode]string{0o600: "", 0o644: "# secret\n"} {
		must.NoError(t, os.Chmod(root+"/"+keysFile, mode))

		if k := readKeys(&contract.Open(t, root).View, entry, nil); k.next != want || k.err != nil {
			t.Errorf("%v: got %q, %v", mode, k.next, k.err)
		}
	}
}

func TestObserve_foreseesThatTheKeysOfANewUserWouldNotWork(t *testing.T) {
	for _, tt := range []struct {
		name  string
		home  string
		files []string
		want  string
	}{
		{"a new home", "/home/ann", nil, "<nil>"},
		{"the home of another", "/home/bob", nil, "sshd would ignore"},
		{"an abandoned home", "/home/bob", []string{"etc/passwd", ""}, "<nil>"},
		{"an unused file", "/home/ann", []string{"etc/ssh/sshd_config", "AuthorizedKeysFile /etc/keys\n"}, "does not read"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := ownAccount(t, tt.files...)
			must.NoError(t, os.Chmod(root+"/home/bob", 0o700))

			c := contract.Call(t, root, fake{root: root}, with("ann", "home", tt.home, "authorizedKeys", public("new")))

			declared, observed, err := Handler{}.Observe(t.Context(), c.Request)
			must.NoError(t, err)

			if got := drift.Compare(declared, observed).Refusal(); !strings.Contains(fmt.Sprint(got), tt.want) {
				t.Errorf("got %v, want %q", got, tt.want)
			}
		})
	}
}
