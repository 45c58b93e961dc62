package regression

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/must"
)

func TestProxy_parse(t *testing.T) {
	for _, tt := range []struct {
		file, config string
		want         Backends
	}{
		{
			file: "/etc/nginx/nginx.conf",
			config: `upstream app { server 10.0.0.1:80 weight=2; server unix:/run/app.sock; }
				server { server_name shop; location / { proxy_pass "https://user:hunter2@[::1]/a#b"; } # proxy_pass http://old;
				location /a { proxy_pass http://10.0.0.1; } location /b { proxy_pass http://unix:/run/app.sock:/b; }
				location /c { fastcgi_pass app; } location /d { proxy_pass http://$host:$port; } }`,
			want: Backends{"10.0.0.1:80": 2, "/run/app.sock": 2, "[::1]:443": 1, "app:": 1, ":": 1},
		},
		{
			file: "/etc/apache2/apache2.conf",
			config: `ProxyPass /static !
				proxypass "/" "http://localhost:3000/"
				ProxyPassReverse / http://localhost:3000/
				#ProxyPass /old http://localhost:1/
				SetHandler "proxy:unix:/run/php/fpm.sock|fcgi://localhost"
				SetHandler server-status`,
			want: Backends{"localhost:3000": 1, "/run/php/fpm.sock": 1},
		},
		{
			file:   "/etc/haproxy/haproxy.cfg",
			config: "backend a\n  default-server inter 1s\n  server one 10.0.0.1:5432 check\n  server two db\n",
			want:   Backends{"10.0.0.1:5432": 1, "db:": 1},
		},
	} {
		check, _ := Host{}.ForFile(tt.file)

		if diff := cmp.Diff(tt.want, check.proxy.parse(comment.ReplaceAllString(tt.config, ""))); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.file, diff)
		}
	}
}

// listen creates a socket below a root. The names are short, because the path of a socket is limited.
func listen(t *testing.T, root, name string) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", root+name)
	must.NoError(t, err)

	t.Cleanup(func() { _ = l.Close() })
}

func TestBackends(t *testing.T) {
	for i, tt := range []struct {
		name, before, after string
		want                string
		wantWait            time.Duration
	}{
		{name: "a typo", before: "a", after: "x", want: "backend /x accepts no connection, but /a does", wantWait: backendPatience},
		{name: "a typo in one of two places", before: "a a", after: "a x", want: "/x", wantWait: backendPatience},
		{name: "a move with one typo", before: "a a", after: "b x", want: "/x", wantWait: backendPatience},
		{name: "no change", before: "a x", after: "x a"},
		{name: "a move", before: "a", after: "b"},
		{name: "a move to a slow starter", before: "a", after: "s", wantWait: 10 * time.Second},
		{name: "a backend that was down", before: "x", after: "y"},
		{name: "a new site before its application", before: "a", after: "a x"},
		{name: "that beside a move", before: "a", after: "b x"},
		{name: "the end of a site", before: "a b", after: "a"},
		{name: "a variable", before: "a", after: "$app"},
		{name: "the first site", after: "x"},
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			root := t.TempDir()

			tree, err := host.OpenTree(root)
			must.NoError(t, err)

			defer tree.Close() //nolint:errcheck // only read

			listen(t, root, "/a")
			listen(t, root, "/b")

			synctest.Test(t, func(t *testing.T) {
				sockets := tt.before

				h := Host{Files: &tree.View, Root: root, Run: command.RunnerFunc(func(context.Context, command.Cmd) (config []byte, _ error) {
					for socket := range strings.FieldsSeq(sockets) {
						config = fmt.Appendf(config, "fastcgi_pass unix:/%s;\n", socket)
					}

					return config, nil
				})}

				nginx, _ := h.ForUnit("nginx")
				check, _ := h.BackendCheck(nginx, map[string]Backends{})

				worked := Baseline{}
				worked.Take(t.Context(), check.Check)

				sockets = tt.after
				began := time.Now()

				defer time.AfterFunc(9500*time.Millisecond, func() { listen(t, root, "/s") }).Stop()

				err := worked.Compare(t.Context(), check.Check).Err(false)
				if (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) || time.Since(began) != tt.wantWait {
					t.Errorf("%s: got %v after %s, want %q after %s", tt.name, err, time.Since(began), tt.want, tt.wantWait)
				}
			})
		})
	}
}

func TestDial(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must.NoError(t, err)

	expect := func(address string, want answer) {
		t.Helper()

		if got := (Host{}).dial(t.Context(), address); got != want {
			t.Errorf("%s: got %d, want %d", address, got, want)
		}
	}

	expect(l.Addr().String(), accepts)
	expect("127.0.0.1:1", refuses)
	expect("127.0.0.1:", unknown)
	expect("not..a.name:80", unknown)

	must.NoError(t, l.Close())
}
