package accounts_test

import (
	"errors"
	"os"
	"testing"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/test/support/hosttest"
)

func TestHome_isNeverThatOfAnother(t *testing.T) {
	h := hosttest.New(t)
	h.Write("/etc/default/useradd", "HOME=/srv\nHOME=relative\n")

	for user, want := range map[string]string{"root": "/root", "dana": "/home/dana", "new": "/srv/new"} {
		if got, err := accounts.Home(&h.Tree.View, user); got != want || err != nil {
			t.Errorf("%s: got %s, %v", user, got, err)
		}
	}

	h.Must(errors.Join(os.Remove(h.Root+"/etc/passwd"), os.Mkdir(h.Root+"/etc/passwd", 0o755)))

	_, err := accounts.Home(&h.Tree.View, "dana")
	h.ExpectError(err, "/etc/passwd")
}
