// Package tls contains [ReadACME], the reader for the tls.acme section of an instance spec. The reader examines the
// configuration of the ACME client dehydrated and the certificate that the host serves. Package appliance registers the
// function as an [observe.Reader].
package tls

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

const (
	servedCertificate = "/etc/ssl/private/cert.pem"
	// maxCertificates limits the number of PEM blocks that leafOf examines in a file.
	maxCertificates = 8
)

// ReadACME reads whether the host serves a valid certificate for the domains that dehydrated is configured for. It also
// reads those domains and the challenge type. If no such certificate is served and another ACME client such as certbot
// is set up, tls.acme is unknown. The readings never contain a private key.
func ReadACME(_ context.Context, insp observe.Inspector) []observe.Reading {
	found := readDehydrated(insp)
	if found[0].Value != false {
		return found
	}

	if other := checkOtherClients(insp); other != nil {
		return []observe.Reading{observe.Unreadable(other, "tls", "acme")}
	}

	return found
}

// readDehydrated reads the spec's tls.acme fields from the configuration of the ACME client
// dehydrated. The result always begins with tls.acme.enabled or, if the configuration is
// unreadable, with an unknown value for all of tls.acme.
func readDehydrated(insp observe.Inspector) []observe.Reading {
	at := func(name string) []string { return []string{"tls", "acme", name} }
	off := func(source, remark string) observe.Reading {
		r := observe.Found(false, source, at("enabled")...)
		r.Remark = remark
		return r
	}

	exists, problem := insp.Exists("/etc/dehydrated")
	if problem != nil {
		return []observe.Reading{observe.Unreadable(problem, "tls", "acme")}
	}

	if !exists {
		return []observe.Reading{off(insp.DisplayPath("/etc/dehydrated"), "no ACME client is set up")}
	}

	var domains []string
	var sources []string
	for _, name := range []string{"/etc/dehydrated/confconsole.domains.txt", "/etc/dehydrated/domains.txt"} {
		file := insp.ReadFile(name)
		if file.Failed() {
			return []observe.Reading{observe.Unreadable(file.Problem, "tls", "acme")}
		}

		sources = append(sources, file.Source)
		domains = dehydratedDomains(file.Text)
		if len(domains) > 0 {
			sources = sources[len(sources)-1:]
			break
		}
	}

	if len(domains) == 0 {
		return []observe.Reading{off(strings.Join(sources, ", "), "no domains are listed")}
	}

	return []observe.Reading{
		certificate(insp, domains),
		challenge(insp),
		observe.Found(domains, sources[0], at("domains")...),
	}
}

// checkOtherClients returns a problem if another ACME client is set up.
func checkOtherClients(insp observe.Inspector) *drift.Unknown {
	clients := []struct {
		name  string
		files string
	}{
		{"certbot", "/etc/letsencrypt/renewal/*.conf"},
		{"acme.sh", "/root/.acme.sh/*/*.conf"},
		{"lego", "/etc/lego/certificates/*.json"},
	}
	for _, client := range clients {
		names, problem := insp.Glob(client.files)
		if problem != nil {
			return problem
		}

		if len(names) > 0 {
			return observe.Unknownf(drift.Unsupported, "%s requests certificates (see %s), "+
				"but keel reads only the configuration of dehydrated",
				client.name, insp.DisplayPath(names[0]))
		}
	}

	return nil
}

// dehydratedDomains returns the domains in a domains.txt, without duplicates. It ignores the text after ">", which is
// an alias for the certificate and not a domain.
func dehydratedDomains(text string) (domains []string) {
	seen := map[string]bool{}
	for _, line := range conf.Lines(text) {
		line, _, _ = strings.Cut(line, ">")
		for _, domain := range conf.Words(line) {
			if !seen[domain] {
				seen[domain] = true
				domains = append(domains, domain)
			}
		}
	}

	return domains
}

func challenge(insp observe.Inspector) observe.Reading {
	at := []string{"tls", "acme", "challenge"}
	for _, name := range []string{"/etc/dehydrated/confconsole.config", "/etc/dehydrated/config"} {
		file := insp.ReadFile(name)
		if file.Failed() {
			return observe.Unreadable(file.Problem, at...)
		}

		switch kind := conf.Assignments(file.Text, "CHALLENGETYPE")["CHALLENGETYPE"]; kind {
		case "":
			continue
		case "http-01", "dns-01":
			return observe.Found(kind, file.Source, at...)
		default:
			problem := observe.Unknownf(drift.Unsupported, "%s sets the challenge %q, which the spec does not support",
				file.Source, kind)
			return observe.Unreadable(problem, at...)
		}
	}

	r := observe.Found("http-01", insp.DisplayPath("/etc/dehydrated/config"), at...)
	r.Remark = "the default of dehydrated"
	return r
}

// certificate returns the host's value for tls.acme.enabled. It is true if the served certificate
// is not self-signed, is currently valid, and covers all the domains. The chain of trust is not
// verified.
func certificate(insp observe.Inspector, domains []string) observe.Reading {
	file := insp.ReadFile(servedCertificate)
	r := observe.Found(false, file.Source, "tls", "acme", "enabled")
	if file.Absent() {
		r.Remark = "no certificate is served"
		return r
	}

	if !file.OK() {
		return observe.Unreadable(file.Problem, r.Path...)
	}

	leaf, err := leafOf([]byte(file.Text))
	if err != nil {
		return observe.Unreadable(observe.Unknownf(drift.Malformed, "%s %v", file.Source, err), r.Path...)
	}

	now := insp.Now()

	uncovered := slices.DeleteFunc(slices.Clone(domains), func(domain string) bool {
		return covered(leaf, domain)
	})

	switch {
	case selfSigned(leaf):
		r.Remark = "the certificate is self-signed"
	case now.Before(leaf.NotBefore):
		problem := observe.Unknownf(drift.Unsupported, "%s is not valid until %s: check the host's clock",
			file.Source, leaf.NotBefore.Format("2006-01-02"))
		return observe.Unreadable(problem, r.Path...)
	case !now.Before(leaf.NotAfter):
		r.Remark = "the certificate expired on " + leaf.NotAfter.Format("2006-01-02")
	case len(uncovered) > 0:
		r.Remark = "the certificate does not cover " + strings.Join(uncovered, ", ")
	default:
		r.Value = true
		r.Remark = fmt.Sprintf("issued by %s, valid until %s", leaf.Issuer, leaf.NotAfter.Format("2006-01-02"))
	}

	if r.Value == false {
		r.Hint = r.Remark
	}

	return r
}

// leafOf returns the first non-CA certificate in a PEM file, or else the first
// certificate.
func leafOf(data []byte) (leaf *x509.Certificate, err error) {
	for range maxCertificates {
		var block *pem.Block
		block, data = pem.Decode(data)
		if block == nil {
			break
		}
		if block.Type != "CERTIFICATE" {
			continue
		}

		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("has a certificate that is not valid")
		}
		if !c.IsCA {
			return c, nil
		}
		if leaf == nil {
			leaf = c
		}
	}

	if leaf == nil {
		return nil, fmt.Errorf("has no certificate")
	}

	return leaf, nil
}

// selfSigned reports whether c is signed with its own key. Comparing the subject with the issuer would not be enough,
// because the two may also be equal in a certificate that a CA issued.
func selfSigned(c *x509.Certificate) bool {
	return c.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}

// covered reports whether a certificate is valid for a domain, which may be a wildcard.
func covered(c *x509.Certificate, domain string) bool {
	domain = strings.TrimRight(domain, ".")
	return c.VerifyHostname(domain) == nil ||
		slices.ContainsFunc(c.DNSNames, func(name string) bool { return strings.EqualFold(name, domain) })
}
