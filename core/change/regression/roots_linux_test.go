package regression

import (
	"context"
	"errors"
	"os/exec"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

func TestHost_testDocumentRoots(t *testing.T) {
	root := parts.Debian(t)

	h := Host{Run: command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		switch line := strings.Join(c.Argv, " "); {
		case c.Argv[0] == "systemctl":
			return []byte("Id=-.slice\n\nId=nginx.service\nActiveState=active\n"), nil
		case strings.HasSuffix(line, printNginx):
			return []byte("user www-data;\nserver { root /srv/shop; }\n# root /root;\n"), nil
		}

		c.Argv = append([]string{"chroot", root}, c.Argv...)

		return command.Exec{}.Run(ctx, c)
	})}

	for change, want := range map[string]error{
		"true":                          nil,
		"rm -r /srv/shop":               nil,
		"install -m 600 /dev/null .env": nil,
		"chown www-data .; chmod 700 .": nil,
		"chmod 700 .":                   ErrForbidden,
		"chmod 600 index.html":          ErrForbidden,
	} {
		const site = "rm -rf /srv/shop; mkdir /srv/shop; cd /srv/shop; echo shop >index.html; "

		must.NoError(t, exec.Command("chroot", root, "sh", "-ec", site+change).Run())

		if err := h.testDocumentRoots(t.Context()); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", change, err, want)
		}
	}
}

func TestHost_inspectRoot(t *testing.T) {
	root := t.TempDir()
	contract.Files(
		"/site/index.html", "<title>Shop</title>",
		"/welcome/index.nginx-debian.html", "<title>Welcome to nginx!</title>",
		"/welcome/50x.html", "",
	)(t, root)

	h := Host{Files: &contract.Open(t, root).View}

	for dir, want := range map[string]answer{"/site/": accepts, "/welcome/": unknown, "/stie/": refuses} {
		if got := h.dial(t.Context(), dir); got != want {
			t.Errorf("%s: got %d, want %d", dir, got, want)
		}
	}
}
