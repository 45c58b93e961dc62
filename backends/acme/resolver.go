package acme

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/core/dns01"
	"github.com/tlspu/keel/core/wait"
)

// A resolver finds the zone for a TXT record, and checks whether the record has been published. It finds zones through
// recursive servers. It queries the TXT record itself only from authoritative servers, because a recursive server would
// cache the answer that the record does not exist.
type resolver struct {
	servers []string // the recursive servers; empty means those in /etc/resolv.conf
	port    string   // the port of authoritative servers
}

const (
	queryTimeout = 3 * time.Second
	maxCNAMEs    = 10
)

// exchange sends one DNS query over UDP, and repeats it over TCP if that fails or the response is truncated. It returns
// an error unless the response is definite: either success or NXDOMAIN.
func exchange(ctx context.Context, server, name string, kind uint16, recurse bool) (res *dns.Msg, err error) {
	query := new(dns.Msg).SetQuestion(name, kind)
	query.RecursionDesired = recurse
	for _, network := range []string{"udp", "tcp"} {
		client := dns.Client{Net: network, Timeout: queryTimeout}
		res, _, err = client.ExchangeContext(ctx, query, server)
		if err == nil && !res.Truncated {
			break
		}
	}

	if err == nil && res.Rcode != dns.RcodeSuccess && res.Rcode != dns.RcodeNameError {
		err = errors.New(dns.RcodeToString[res.Rcode])
	}
	if err != nil {
		return nil, fmt.Errorf("query %s for %s %s: %w", server, dns.TypeToString[kind], name, err)
	}

	return res, nil
}

// lookup asks the recursive servers for the records of one type, and returns the first data field of each, such as the
// address of an A record.
func (r resolver) lookup(ctx context.Context, name string, kind uint16) (values []string, err error) {
	if len(r.servers) == 0 {
		config, err := dns.ClientConfigFromFile("/etc/resolv.conf")
		if err != nil || len(config.Servers) == 0 {
			return nil, errors.Join(err, errors.New("found no name server in /etc/resolv.conf: set dns-resolver"))
		}

		r.servers = config.Servers
	}

	for _, server := range r.servers {
		if _, _, err := net.SplitHostPort(server); err != nil {
			server = net.JoinHostPort(server, "53")
		}

		var res *dns.Msg
		res, err = exchange(ctx, server, name, kind, true)
		if err != nil {
			continue
		}

		for _, rr := range res.Answer {
			// Follow a CNAME only for addresses. Any other record, such as an SOA, would describe the zone of the
			// CNAME's target instead of this name.
			header := rr.Header()
			isAddress := kind == dns.TypeA || kind == dns.TypeAAAA
			relevant := isAddress || strings.EqualFold(header.Name, name)
			if header.Rrtype == kind && relevant {
				values = append(values, strings.ToLower(dns.Field(rr, 1)))
			}
		}

		break
	}

	return values, err
}

// locate follows the CNAMEs of a name, and returns the final name with its zone.
func (r resolver) locate(ctx context.Context, name string) (dns01.Record, error) {
	name = dns.CanonicalName(name)
	for hops := 0; ; hops++ {
		target, err := r.delegation(ctx, name)
		if err != nil {
			return dns01.Record{}, err
		}
		if target == "" {
			break
		}
		if hops == maxCNAMEs {
			return dns01.Record{}, fmt.Errorf("the CNAMEs of %s form a loop", name)
		}

		name = target
	}

	for _, start := range dns.Split(name) {
		if soa, err := r.lookup(ctx, name[start:], dns.TypeSOA); err != nil || len(soa) > 0 {
			return dns01.Record{Zone: name[start:], Name: name}, err
		}
	}

	return dns01.Record{}, fmt.Errorf("no DNS zone contains %s: check the host name and dns-resolver", name)
}

// delegation returns the target of a name's CNAME, or "" if there is none. It ignores a CNAME that comes from a
// wildcard, because such a CNAME points at a web server, and stops applying to the name once the TXT record exists.
func (r resolver) delegation(ctx context.Context, name string) (string, error) {
	target, err := r.lookup(ctx, name, dns.TypeCNAME)
	if len(target) == 0 {
		return "", err
	}

	_, parent, _ := strings.Cut(name, ".")
	wildcard, err := r.lookup(ctx, "*."+parent, dns.TypeCNAME)
	if err != nil || slices.Equal(wildcard, target) {
		return "", err
	}

	return target[0], nil
}

// check fails unless every authoritative server has the record.
func (r resolver) check(ctx context.Context, record dns01.Record) error {
	servers, err := r.lookup(ctx, record.Zone, dns.TypeNS)
	if err == nil && len(servers) == 0 {
		return fmt.Errorf("zone %s has no NS records", record.Zone)
	}

	for _, server := range servers {
		if err := r.checkServer(ctx, server, record); err != nil {
			return fmt.Errorf("name server %s: %w", strings.TrimSuffix(server, "."), err)
		}
	}

	return err
}

func (r resolver) checkServer(ctx context.Context, server string, record dns01.Record) error {
	addresses, err := r.lookup(ctx, server, dns.TypeA)
	if err == nil && len(addresses) == 0 { // use IPv6 only as a fallback, because many hosts have no IPv6 route
		addresses, err = r.lookup(ctx, server, dns.TypeAAAA)
	}
	if err == nil && len(addresses) == 0 {
		return errors.New("the server has no IP address")
	}

	for _, address := range addresses {
		res, err := exchange(ctx, net.JoinHostPort(address, r.port), record.Name, dns.TypeTXT, false)
		if err != nil {
			return err
		}

		published := slices.ContainsFunc(res.Answer, func(rr dns.RR) bool {
			txt, ok := rr.(*dns.TXT)
			return ok && strings.Join(txt.Txt, "") == record.Value
		})

		if !published {
			return fmt.Errorf("%s does not have the record", address)
		}
	}

	return err
}

// await repeats check until it succeeds or the timeout has passed.
func (r resolver) await(ctx context.Context, record dns01.Record, timeout time.Duration) error {
	poll := wait.Poll{Interval: 100 * time.Millisecond, MaxInterval: 5 * time.Second, Timeout: timeout}

	var problem error
	err := poll.Until(ctx, func() (bool, error) {
		problem = r.check(ctx, record)

		return problem == nil, nil
	})
	if errors.Is(err, wait.ErrTimeout) {
		return fmt.Errorf("TXT record %s did not propagate within %s: %w: "+
			"check the zone's NS records, or raise dns-propagation-timeout", record.Name, timeout, problem)
	}

	return err
}
