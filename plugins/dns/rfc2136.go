package dns

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/core/dns01"
)

// rfc2136 changes records with dynamic DNS updates (RFC 2136), which it signs with TSIG.
type rfc2136 struct {
	server    string
	key       string
	algorithm string
	secret    string
}

func newRFC2136(_ context.Context, s dns01.Settings) (dns01.Provider, error) {
	p := rfc2136{
		server:    s["RFC2136_NAMESERVER"],
		key:       dns.CanonicalName(s["RFC2136_TSIG_KEY"]),
		secret:    s["RFC2136_TSIG_SECRET"],
		algorithm: dns.CanonicalName(cmp.Or(s["RFC2136_TSIG_ALGORITHM"], dns.HmacSHA256)),
	}

	if _, _, err := net.SplitHostPort(p.server); err != nil {
		p.server = net.JoinHostPort(p.server, "53")
	}

	if _, err := base64.StdEncoding.DecodeString(p.secret); err != nil {
		return nil, errors.New("RFC2136_TSIG_SECRET must be in base64")
	}

	return p, s.Require("RFC2136_NAMESERVER", "RFC2136_TSIG_KEY", "RFC2136_TSIG_SECRET")
}

func (p rfc2136) Add(ctx context.Context, r dns01.Record) error {
	return p.update(ctx, r, (*dns.Msg).Insert)
}

func (p rfc2136) Remove(ctx context.Context, r dns01.Record) error {
	return p.update(ctx, r, (*dns.Msg).Remove)
}

func (p rfc2136) update(ctx context.Context, r dns01.Record, change func(*dns.Msg, []dns.RR)) error {
	const fudgeSeconds = 300

	record := &dns.TXT{
		Hdr: dns.RR_Header{Name: r.Name, Rrtype: dns.TypeTXT, Ttl: uint32(dns01.TTL.Seconds())},
		Txt: []string{r.Value},
	}

	msg := new(dns.Msg).SetUpdate(r.Zone)
	change(msg, []dns.RR{record})
	msg.SetTsig(p.key, p.algorithm, fudgeSeconds, 0) // 0 means the time of sending

	client := dns.Client{Net: "tcp", Timeout: 15 * time.Second, TsigSecret: map[string]string{p.key: p.secret}}
	res, _, err := client.ExchangeContext(ctx, msg, p.server)
	if res != nil && res.Rcode != dns.RcodeSuccess {
		return fmt.Errorf(
			"%s rejected the update with %s: check the TSIG key, its permissions for zone %s and the clocks",
			p.server, dns.RcodeToString[res.Rcode], r.Zone)
	}

	return err
}
