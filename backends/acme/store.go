package acme

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/tlspu/keel/core/dns01"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/pki"
)

// A Pair is a certificate chain with its private key. It must not be modified.
type Pair struct {
	PEM  []byte
	Leaf *x509.Certificate
}

// ParsePair fails unless data has a certificate and its key.
func ParsePair(data []byte) (*Pair, error) {
	parsed, err := tls.X509KeyPair(data, data)
	if err != nil {
		return nil, err
	}
	return &Pair{data, parsed.Leaf}, nil
}

// state is the content of NAME.json.
type state struct {
	// Backoff and LastError apply while the request and settings have the digest Inputs.
	Inputs    string
	Backoff   drift.BackoffState
	LastError string
	// RetryAfter is the CA's demand. It applies while the CA and hosts have the digest Order.
	Order      string
	RetryAfter time.Time
	// Renewal is the CA's advice for the certificate with this serial number.
	Serial      string
	Renewal     acme.RenewalInfo
	NextRefresh time.Time
	// Records are saved before they are added, and dropped after they have been removed.
	Records []dns01.Record
}

const maxFile = 1 << 20

func digest(values ...any) string { return pki.Fingerprint(fmt.Appendf(nil, "%q", values))[:32] }

func (m *Manager) write(ctx context.Context, name string, data []byte) error {
	// An issued certificate must not be lost to a shutdown.
	_, err := m.Files.Put(context.WithoutCancel(ctx), name, bytes.NewReader(data), host.Attr{Private: true})
	return err
}

// load reads both files. Damaged content is replaced later, but a read error stops all work.
func (c *certificate) load() error {
	data, err := c.Files.Read(c.name+".pem", maxFile)
	if err != nil && !host.IsMissing(err) {
		return err
	}
	if c.pair == nil || !bytes.Equal(c.pair.PEM, data) {
		c.pair, _ = ParsePair(data)
	}
	if data, err = c.Files.Read(c.name+".json", maxFile); err != nil && !host.IsMissing(err) {
		return err
	}
	if c.state = (state{}); json.Unmarshal(data, &c.state) != nil {
		c.state = state{}
	}
	return nil
}

func (c *certificate) save(ctx context.Context) error {
	data, err := json.Marshal(c.state)
	if err != nil {
		return err
	}
	return c.write(ctx, c.name+".json", data)
}

// header is the first line of NAME.pem. It makes a change of the CA replace the certificate.
func (m *Manager) header() []byte { return []byte("# Issued by " + m.Directory + "\n") }

func newKey() (key crypto.Signer, encoded []byte, err error) {
	if key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}

// accountKey returns the key for an email address at this CA, and creates it if there is none.
func (m *Manager) accountKey(ctx context.Context, email string) (crypto.Signer, error) {
	name := "account-" + digest(m.Directory, email) + ".key"
	data, err := m.Files.Read(name, maxFile)
	if host.IsMissing(err) {
		if _, data, err = newKey(); err == nil {
			err = m.write(ctx, name, data)
		}
	}
	if err != nil {
		return nil, err
	}
	if block, _ := pem.Decode(data); block != nil {
		if key, err := x509.ParsePKCS8PrivateKey(block.Bytes); err == nil {
			if signer, ok := key.(crypto.Signer); ok {
				return signer, nil
			}
		}
	}
	return nil, fmt.Errorf("%s is damaged: restore it, or remove it to create a new account", name)
}
