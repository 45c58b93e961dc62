package ui

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"embed"
	"fmt"
	"html/template"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

//go:embed page.html static
var files embed.FS

const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// Options are the settings of keel ui that all backends share.
type Options struct {
	Port int `flag:"port" usage:"TCP port; on 127.0.0.1; defaults to a free one"`
}

// Command returns keel ui for one backend, whose run function calls Serve.
func Command(settings func() any, run func(context.Context, plugin.Env, any) error) plugin.Command {
	return plugin.Command{
		Name:           "ui",
		DefaultBackend: "kubernetes",
		Summary:        "watch a fleet in the browser",
		Long: `Serve a live, read-only overview of a fleet on 127.0.0.1, and print its URL. The
URL contains a token that is valid until the command exits.

The kubernetes backend uses your kubeconfig. The jail backend uses --context-file
for a cluster, and otherwise the agent on this host.`,
		Example:  "  keel ui\n  keel ui --context production --port 8000\n  keel ui --backend jail --context-file operator.json",
		Settings: settings,
		Run:      run,
	}
}

// Serve prints the page's URL and serves it until ctx is cancelled. title names the fleet.
// An error of the first read is returned, so that wrong credentials show in the terminal.
func Serve(ctx context.Context, env plugin.Env, o Options, title string, source Source) error {
	p, err := newPoller(ctx, source, env.Now)
	if err != nil {
		return err
	}

	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:"+strconv.Itoa(o.Port))
	if err != nil {
		return report.Invalid(fmt.Errorf("%w: choose another --port", err))
	}

	token := rand.Text()
	server := daemon.New(env.Log)
	server.Add("port", listener, protect(token, newHandler(title, p)))

	if _, err := fmt.Fprintf(env.Out, "http://%s/%s/\n", listener.Addr(), token); err != nil {
		server.Close()
		return err
	}

	return server.Run(ctx, p.run)
}

// protect keeps out other local users, and web sites that rebind their name to loopback. The
// token is in the path because a browser would send a cookie to every port of 127.0.0.1.
func protect(token string, next http.Handler) http.Handler {
	next = http.StripPrefix("/"+token, next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", contentSecurityPolicy)
		w.Header().Set("Referrer-Policy", "no-referrer")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")

		hostname := (&url.URL{Host: r.Host}).Hostname() // with any port, for SSH tunnels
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

func newHandler(title string, p *poller) http.Handler {
	page := template.Must(template.ParseFS(files, "page.html"))
	mux := http.NewServeMux()
	mux.Handle("GET /static/{file}", http.FileServerFS(files))

	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		latest, stale := p.get()
		query := r.URL.Query()
		sections := make([]section, len(latest.tables))

		for i, t := range latest.tables {
			sections[i] = newSection(t, query)
		}

		w.Header().Set("Content-Type", "text/html; charset=utf-8")

		// This fails only if the browser has gone.
		_ = page.Execute(w, map[string]any{
			"Title":    title,
			"Snapshot": latest,
			"Stale":    stale,
			"Query":    query,
			"Sections": sections,
		})
	})

	return mux
}
