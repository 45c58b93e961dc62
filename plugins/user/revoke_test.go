package user

import (
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
)

func TestRevoke_removesOnlyTheDeclaredKeys(t *testing.T) {
	declared := public("old") + "\n"
	other := "# a comment\n" + public("other") + "\n"

	for name, tt := range map[string]struct {
		file, text, want string
	}{
		"alone":              {file: keysFile, text: declared},
		"beside another":     {file: keysFile, text: other + declared, want: other},
		"with other options": {file: keysFile, text: "no-pty " + declared + declared},
		"in the second file": {file: keysFile + "2", text: declared},
		"in a padded file":   {file: keysFile, text: declared + strings.Repeat("#", maxKeys)},
	} {
		root := ownAccount(t, tt.file, tt.text)
		keys := handler.Describe(Handler{}, with("bob", "authorizedKeys", declared)).Objects[1]

		must.NoError(t, Handler{}.Revoke(t.Context(), contract.Call(t, root, nil, nil), keys.ID, keys.Credentials))

		if got, err := os.ReadFile(root + "/" + tt.file); err != nil || string(got) != tt.want {
			t.Errorf("%s: got %.200q, %v", name, got, err)
		}
	}
}

func TestRevoke_isNotBlockedByASymlinkLoop(t *testing.T) {
	root := ownAccount(t)
	must.NoError(t, os.Symlink("authorized_keys2", root+"/"+keysFile+"2"))

	keys := handler.Describe(Handler{}, with("bob", "authorizedKeys", public("old"))).Objects[1]
	c := contract.Call(t, root, nil, nil)

	must.NoError(t, Handler{}.Revoke(t.Context(), c, keys.ID, keys.Credentials))

	if got := (Handler{}).RemainingAccess(t.Context(), c.Request, keys.ID); got != "" {
		t.Error(got)
	}
}

func TestRemainingAccess(t *testing.T) {
	for want, files := range map[string][]string{
		"":                           {keysFile, ""},
		"bob still has SSH keys:":    {},
		"bob still has a password:":  {keysFile, "", "etc/shadow", "bob:$y$hash:1::::::\n"},
		"bob still has a sudo rule:": {keysFile, "", "etc/sudoers", "bob ALL=(ALL) ALL\n"},
	} {
		req := contract.Call(t, ownAccount(t, files...), nil, nil).Request

		got := Handler{}.RemainingAccess(t.Context(), req, handler.Claim{Kind: kindUser, Name: "bob"})
		if !strings.HasPrefix(got, want) || (got == "") != (want == "") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
