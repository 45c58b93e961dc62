package dns

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/libdns/cloudflare"
	"github.com/libdns/libdns"

	"github.com/tlspu/keel/core/dns01"
)

type cloudflareProvider struct {
	token  string
	client cloudflare.HTTPClient
}

func newCloudflare(_ context.Context, s dns01.Settings) (dns01.Provider, error) {
	provider := cloudflareProvider{token: s["CLOUDFLARE_DNS_API_TOKEN"], client: http.DefaultClient}
	return provider, s.Require("CLOUDFLARE_DNS_API_TOKEN")
}

func (p cloudflareProvider) Add(ctx context.Context, r dns01.Record) error {
	return p.change(ctx, r, (*cloudflare.Provider).AppendRecords)
}

func (p cloudflareProvider) Remove(ctx context.Context, r dns01.Record) error {
	return p.change(ctx, r, (*cloudflare.Provider).DeleteRecords)
}

func (p cloudflareProvider) change(
	ctx context.Context,
	r dns01.Record,
	method func(*cloudflare.Provider, context.Context, string, []libdns.Record) ([]libdns.Record, error),
) error {
	// The library mistakes a failed search for a record that does not exist. Wrap its HTTP client to detect such
	// failures.
	var failed error
	api := &cloudflare.Provider{
		APIToken: p.token,
		HTTPClient: clientFunc(func(req *http.Request) (*http.Response, error) {
			res, err := p.client.Do(req)
			failed = err
			if err == nil && res.StatusCode >= http.StatusMultipleChoices {
				failed = fmt.Errorf("%s %s: %s", req.Method, req.URL.Path, res.Status)
			}

			return res, err
		}),
	}

	zone := strings.TrimSuffix(r.Zone, ".")
	record := libdns.TXT{Name: cmp.Or(r.Relative(), "@"), TTL: dns01.TTL, Text: r.Value}
	_, err := method(api, ctx, zone, []libdns.Record{record})

	return cmp.Or(err, failed)
}

type clientFunc func(*http.Request) (*http.Response, error)

func (f clientFunc) Do(r *http.Request) (*http.Response, error) { return f(r) }
