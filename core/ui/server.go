package ui

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// Options are the settings of keel ui and keel status that all backends share.
type Options struct {
	Port int `flag:"port" for:"ui" usage:"TCP port; on 127.0.0.1; defaults to a free one"`

	TokenFile string `flag:"token-file" for:"ui" usage:"file with the token of the URL; use it with --port to keep links valid after a restart; defaults to a random token"`

	Output string `flag:"output" short:"o" for:"status" usage:"output format" enum:"text|json"`
}

// token returns the secret first part of every URL.
func (o Options) token(ctx context.Context) (string, error) {
	if o.TokenFile == "" {
		return rand.Text(), nil
	}

	content, err := localfile.ReadFile(ctx, o.TokenFile)
	if err != nil {
		return "", fmt.Errorf("--token-file: %w", err)
	}

	token := strings.TrimSpace(string(content))
	if !regexp.MustCompile(`^\w{26,}$`).MatchString(token) {
		return "", fmt.Errorf("%s must hold at least 26 letters and digits: create it with openssl rand -hex 16", o.TokenFile)
	}

	return token, nil
}

// Serve prints the URL of the site, and serves it until ctx is cancelled. If the first read of the fleet fails, Serve
// returns that error, so that wrong credentials are reported in the terminal.
func Serve(ctx context.Context, env plugin.Env, o Options, site Site) error {
	token, err := o.token(ctx)
	if err != nil {
		return report.Invalid(err)
	}

	p, err := newPoller(ctx, site.Source, env.Now)
	if err != nil {
		return err
	}

	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:"+strconv.Itoa(o.Port))
	if err != nil {
		return report.Invalid(fmt.Errorf("%w: choose another --port", err))
	}

	server := daemon.New(env.Log)
	server.Add("port", listener, protect(token, newHandler(site, "/"+token+"/", p)))

	if _, err := fmt.Fprintf(env.Out, "http://%s/%s/\n", listener.Addr(), token); err != nil {
		server.Close()
		return err
	}

	return server.Run(ctx, p.run)
}

// protect wraps a handler with two checks. The URL must contain a secret token, which keeps out other local users. The
// Host header is checked too, so that a web site cannot read the pages by pointing its own DNS name at the loopback
// address. The token is in the path instead of a cookie, because a browser would send a cookie to every port of
// 127.0.0.1.
func protect(token string, next http.Handler) http.Handler {
	next = http.StripPrefix("/"+token, next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", contentSecurityPolicy)
		w.Header().Set("Referrer-Policy", "no-referrer")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")

		hostname := (&url.URL{Host: r.Host}).Hostname() // accept any port, for SSH tunnels
		isLoopback := slices.Contains([]string{"127.0.0.1", "localhost", "::1"}, hostname)
		given, _, hasSlash := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")

		switch {
		case !isLoopback:
			http.Error(w, "Unexpected Host header: use 127.0.0.1 or localhost.", http.StatusForbidden)
		case subtle.ConstantTimeCompare([]byte(given), []byte(token)) != 1:
			http.Error(w, "Missing or wrong token: open the URL that keel ui printed.", http.StatusForbidden)
		case !hasSlash:
			http.Redirect(w, r, "/"+token+"/", http.StatusFound)
		default:
			next.ServeHTTP(w, r)
		}
	})
}
