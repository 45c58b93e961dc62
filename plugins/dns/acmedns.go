package dns

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/miekg/dns"
	"github.com/nrdcg/goacmedns"

	"github.com/tlspu/keel/core/dns01"
)

type acmeDNS struct {
	client   *goacmedns.Client
	accounts map[string]goacmedns.Account // by domain, as lego and cert-manager store them
}

func newACMEDNS(ctx context.Context, s dns01.Settings) (dns01.Provider, error) {
	if err := s.Require("ACME_DNS_API_BASE", "ACME_DNS_STORAGE_PATH"); err != nil {
		return nil, err
	}

	data, err := dns01.ReadSecret(ctx, s["ACME_DNS_STORAGE_PATH"])
	if err != nil {
		return nil, err
	}

	var p acmeDNS
	if json.Unmarshal(data, &p.accounts) != nil {
		return nil, fmt.Errorf("%s must be a JSON object that maps domains to acme-dns accounts",
			s["ACME_DNS_STORAGE_PATH"])
	}

	p.client, err = goacmedns.NewClient(s["ACME_DNS_API_BASE"], goacmedns.WithHTTPClient(http.DefaultClient))
	return p, err
}

func (p acmeDNS) Add(ctx context.Context, r dns01.Record) error {
	for _, account := range p.accounts {
		if dns.CanonicalName(account.FullDomain) != r.Name {
			continue
		}

		if err := p.client.UpdateTXTRecord(ctx, account, r.Value); err != nil {
			secrets := dns01.Settings{"password": account.Password}
			return errors.New(secrets.Redact(err.Error()))
		}

		return nil
	}

	return fmt.Errorf(
		"no acme-dns account has the name %s: point a CNAME from _acme-challenge to the fulldomain of an account in ACME_DNS_STORAGE_PATH",
		r.Name)
}

// Remove does nothing. acme-dns cannot delete a record, and keeps only the two most recent values.
func (acmeDNS) Remove(context.Context, dns01.Record) error { return nil }
